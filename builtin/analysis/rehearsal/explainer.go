package rehearsal

import (
	"context"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
)

// An explainer requests other pages, to find out whether a loss is an ordinary change.
type explainer struct {
	*scope
	ledger   *ledger
	baseline *baseline
	siteMap  *siteMap
	comparer *comparer

	replacements map[*discover.Link]bool // each explains one page with another ID
	invented     map[string]*catchAll    // by host
}

// hasOtherID reports whether the canary no longer links to a page, but to a working one of the same
// route. That happens if a script seeds each version's data with random IDs.
func (e *explainer) hasOtherID(ctx context.Context, p *page, canary *fetch.View) bool {
	if !p.IsLinked() || p.isLinkedOn(discover.Canary) {
		return false
	}
	tried := 0
	for _, link := range e.siteMap.frontier.Links {
		isCandidate := link.IsNew() && !e.replacements[link] && discover.DifferOnlyInIDs(link.URL, p.URL)
		if !isCandidate || tried == linkSample || !e.siteMap.mayRequest(ctx, link) {
			continue
		}
		tried++
		other := e.siteMap.linkedPage(ctx, p, link.URL)
		other.InBrowser, other.Reference = p.InBrowser, p.Reference
		w := e.canary.ViewWithAssets(ctx, canary.Endpoint, other.Target)
		if !w.Succeeded() || e.comparer.quickLoss(p, w) != nil {
			continue
		}
		e.siteMap.addLinks(other, w)
		e.replacements[link] = true
		// A server error for an unknown ID is a fault, unless stable has it too.
		return !canary.Transient() || e.baseline.view(ctx, other).Transient()
	}
	return false
}

// wasSplit reports whether the text that a page has lost is now on pages that it newly links to.
func (e *explainer) wasSplit(ctx context.Context, p *page, canary *fetch.View) bool {
	stable := p.Reference
	if rules.CutDocument(stable, canary) != nil {
		return false
	}
	lost := stable.Text.Without(canary.Text).Without(e.comparer.pairOf(p, canary).Site.Layout)
	missing := lost
	limit := maxNewLinks
	if e.isUnpaced() {
		limit = maxGroupLinks
	}
	added := e.siteMap.followable(ctx, p, canary, onlyIn(nearLinks(canary), nearLinks(stable)))
	for _, link := range added[:min(len(added), limit)] {
		part := e.siteMap.linkedPage(ctx, p, link)
		text := e.canary.View(ctx, canary.Endpoint, part.Target).Text
		if missing.Without(text).Length == missing.Length {
			continue
		}
		missing = missing.Without(text.Without(e.baseline.view(ctx, part).Text)) // its old lines may be a sidebar
		if moved := lost.Without(missing); moved.Length > 0 && rules.ShrunkText(lost, moved) == nil {
			return true
		}
	}
	return false
}
