package rehearsal

import (
	"context"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/safepath"
)

// explain reports whether other pages show that a loss is an ordinary change, and then closes the probe.
func (r *run) explain(ctx context.Context, t *probe, found *rules.Loss, canary *fetch.View) bool {
	p := t.page
	isPublicPage := r.explorer.Explores && !p.LoggedIn && p.Reference.Succeeded()
	switch {
	case !isPublicPage, t.loss != nil && t.loss.Symptom == found.Symptom:
		return false
	case r.hasOtherID(ctx, t, canary):
		p.outcome, p.cause, p.absence = removed, "", "is replaced by a page with another ID"
		r.close(t)
	case found.Symptom == classify.Empty.String() && r.wasSplit(ctx, p, canary):
		p.explanation, p.approved = "has moved most of its text to pages that it links to", canary
		r.match(ctx, t, canary)
	case r.refreshesToWorkingPage(ctx, p, canary):
		p.explanation, p.approved = "redirects to "+discover.Route(canary.Refresh), canary
		r.match(ctx, t, canary)
	default:
		return false
	}
	return true
}

// refreshesToWorkingPage treats a new meta refresh like a redirect, as static sites use it.
func (r *run) refreshesToWorkingPage(ctx context.Context, p *page, canary *fetch.View) bool {
	to := canary.Refresh
	if to == nil || p.Reference.Refresh != nil || canary.Shown != nil {
		return false
	}
	target := r.linkedPage(ctx, p, to)
	target.InBrowser = false
	if !classify.SameHost(canary.URL, to) || !safepath.SafeLink(to, r.canary.Settings.Exclude) || !target.Robots.Allows(to) {
		return false
	}
	w := r.canary.ViewWithAssets(ctx, canary.Endpoint, target.Target)
	w.Requested = canary.Requested
	// An error page may lead back to the first page, so the target must have the old text.
	return w.Succeeded() && r.lossOf(p, w) == nil && p.Reference.Text.Without(r.layout(p)).IsMostlyIn(w.Text)
}

// layout returns the text of the first page, which has the menu and the footer of the others.
func (r *run) layout(p *page) fetch.Text {
	if first := r.firstPage(); first != p && first.Reference != nil {
		return first.Reference.Text
	}
	return fetch.Text{}
}

// hasOtherID reports whether the canary no longer links to a page, but to a working one of the same
// route. That happens if a script seeds each version's data with random IDs.
func (r *run) hasOtherID(ctx context.Context, t *probe, canary *fetch.View) bool {
	p := t.page
	if !p.IsLinked() || r.isLinkedBy(p, discover.Canary) {
		return false
	}
	tried := 0
	for _, link := range r.crawl.frontier.Links {
		isCandidate := link.IsNew() && !r.replacements[link] && discover.DifferOnlyInIDs(link.URL, p.URL)
		if !isCandidate || tried == linkSample || r.skipCause(ctx, link) != "" {
			continue
		}
		tried++
		other := r.linkedPage(ctx, p, link.URL)
		other.InBrowser, other.Reference = p.InBrowser, p.Reference
		w := r.canary.ViewWithAssets(ctx, t.endpoint, other.Target)
		if !w.Succeeded() || r.lossOf(p, w) != nil {
			continue
		}
		r.addLinks(other, w)
		r.replacements[link] = true
		// A server error for an unknown ID is a fault, unless stable has it too.
		return !canary.Transient() || r.viewStable(ctx, other).Transient()
	}
	return false
}

// wasSplit reports whether the text that a page has lost is now on pages that it newly links to.
func (r *run) wasSplit(ctx context.Context, p *page, canary *fetch.View) bool {
	stable := p.Reference
	if p.First || rules.CutDocument(stable, canary) != nil {
		return false
	}
	lost := stable.Text.Without(canary.Text).Without(r.layout(p))
	missing := lost
	added := linksOnlyIn(canary, r.linksOf(ctx, p, canary), stable, stable.AllLinks())
	for _, link := range added[:min(len(added), maxNewLinks)] {
		part := r.linkedPage(ctx, p, link)
		text := r.canary.View(ctx, canary.Endpoint, part.Target).Text
		if missing.Without(text).Length == missing.Length {
			continue
		}
		missing = missing.Without(text.Without(r.viewStable(ctx, part).Text)) // its old lines may be a sidebar
		if moved := lost.Without(missing); moved.Length > 0 && rules.ShrunkText(lost, moved) == nil {
			return true
		}
	}
	return false
}
