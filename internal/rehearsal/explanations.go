package rehearsal

import (
	"context"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
)

// explain reports whether other pages show that a loss is an ordinary change, and then closes the probe.
func (r *run) explain(ctx context.Context, t *probe, found *loss, canary *view) bool {
	p := t.page
	isPublicPage := r.explorer.on && !p.loggedIn && p.reference.succeeded()
	switch {
	case !isPublicPage, t.loss != nil && t.loss.symptom == found.symptom:
		return false
	case r.hasOtherID(ctx, t, canary):
		p.outcome, p.cause, p.absence = removed, "", "is replaced by a page with another ID"
		r.close(t)
	case found.symptom == classify.Empty.String() && r.wasSplit(ctx, p, canary):
		p.wasSplit, p.approved = true, canary
		r.match(ctx, t, canary)
	default:
		return false
	}
	return true
}

// hasOtherID reports whether the canary no longer links to a page, but to a working one of the same
// route. That happens if a script seeds each version's data with random IDs.
func (r *run) hasOtherID(ctx context.Context, t *probe, canary *view) bool {
	p := t.page
	if !p.isLinked() || r.isLinkedBy(p, discover.Canary) {
		return false
	}
	tried := 0
	for _, link := range r.crawl.frontier.Links {
		isCandidate := link.IsNew() && discover.DifferOnlyInIDs(link.URL, p.url)
		if !isCandidate || tried == linkSample || r.skipCause(ctx, link) != "" {
			continue
		}
		tried++
		other := r.linkedPage(ctx, p, link.URL)
		other.inBrowser, other.reference = p.inBrowser, p.reference
		w := r.canary.viewWithAssets(ctx, t.endpoint, other.pageTarget)
		if !w.succeeded() || r.lossOf(p, w) != nil {
			continue
		}
		r.addLinks(other, w)
		// A server error for an unknown ID is a fault, unless stable has it too.
		return !canary.transient() || r.viewStable(ctx, other).transient()
	}
	return false
}

// wasSplit reports whether the text that a page has lost is now on pages that it newly links to.
func (r *run) wasSplit(ctx context.Context, p *page, canary *view) bool {
	stable, first := p.reference, r.firstPage().reference
	if first == nil || cutDocument(stable, canary) != nil {
		return false
	}
	lost := stable.text.without(canary.text).without(first.text) // the first page has the layout
	missing := lost
	added := linksOnlyIn(canary, r.linksOf(ctx, p, canary), stable, stable.allLinks())
	for _, link := range added[:min(len(added), maxNewLinks)] {
		part := r.linkedPage(ctx, p, link)
		missing = missing.without(r.canary.view(ctx, canary.endpoint, part.pageTarget).text)
		if moved := lost.without(missing); moved.length > 0 && shrunkText(lost, moved) == nil {
			return true
		}
	}
	return false
}
