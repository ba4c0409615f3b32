package rehearsal

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
)

// maxAskedStable limits the server errors that a rollout's crawl looks up on stable, and likewise
// its other suspects.
const maxAskedStable = 20

// triage gives a surveyed page its outcome, or reports that it is a suspect and requires a probe.
func (r *run) triage(ctx context.Context, p *page, canary *view) (isSuspect bool) {
	stable := p.reference
	r.canary.loadAssets(ctx, canary)
	r.addLinks(p, canary)
	r.crawl.blocked++
	if !canary.throttled() && !canary.unreachable() {
		r.crawl.blocked = 0
	}
	switch {
	case ctx.Err() != nil:
		return false
	case canary.rateLimited(), canary.unreachable():
		return true
	case stable == nil && r.isSuspect(canary):
		p.cause = sparedStable
		r.crawl.askedStable[canary.transient()]++
		return r.crawl.askedStable[canary.transient()] <= maxAskedStable
	case stable == nil:
	case stable.throttled(), stable.unreachable():
		return true
	case isCrawlReference(stable):
		if len(r.newlyMissingScripts(canary)) > 0 && !stable.isCopy {
			r.stable.loadAssets(ctx, stable)
		}
		if found := r.breakage(p, canary); found != nil {
			if !stable.isCopy {
				r.announce(p, found)
			}
			return true
		}
	}
	r.settle(ctx, p, canary)
	return false
}

// isSuspect reports whether only stable can tell if a crawled page of the canary is as it should be.
func (r *run) isSuspect(canary *view) bool {
	if !canary.succeeded() {
		return canary.transient() || canary.symptom == classify.NotFound
	}
	first := r.firstPage().reference
	closesDocuments := first != nil && first.complete
	throws := canary.isRendered() && r.unknownException(canary) != ""
	isDamaged := closesDocuments && mayBeCut(canary) || throws
	return isDamaged || len(r.newlyMissingScripts(canary)) > 0
}

// isCrawlReference includes a missing page, because a page that the canary adds must work too.
func isCrawlReference(stable *view) bool {
	return stable.succeeded() || stable.symptom == classify.NotFound
}

// breakage is the only kind of loss for which a crawled page fails a version.
func (r *run) breakage(p *page, canary *view) *loss {
	stable := p.reference
	isAdded := stable.symptom == classify.NotFound
	if isAdded && r.failedBefore(p) {
		return nil
	}
	for _, found := range breakages(stable, canary, r.newlyMissingScripts(canary)) {
		if !r.isAccepted(p, found.symptom) {
			return found
		}
	}
	return nil
}

// failedBefore reports whether stable has the same dead link, or fails for its own records of a route.
func (r *run) failedBefore(p *page) bool {
	failsAlike := func(other *page) bool {
		return other.failsOnStable && discover.DifferOnlyInIDs(other.url, p.url)
	}
	return r.isLinkedBy(p, discover.Stable) || slices.ContainsFunc(r.pages, failsAlike)
}

// newlyMissingScripts leaves out the directories in which a page that works has a missing file too.
// That difference is accepted, or a server in front of both versions serves the directory.
func (r *run) newlyMissingScripts(canary *view) []brokenAsset {
	return slices.DeleteFunc(canary.brokenFiles(), func(a brokenAsset) bool {
		return !a.isScript || r.crawl.toleratedScripts[discover.TopDirectory(a.path)]
	})
}

// settle gives its outcome to a crawled page that is not broken. Stable may not have been requested.
func (r *run) settle(ctx context.Context, p *page, canary *view) {
	stable := p.reference
	workedBefore := stable != nil && stable.succeeded()
	p.failsOnStable = stable != nil && stable.status == http.StatusInternalServerError
	p.outcome = untested
	switch {
	case canary.succeeded():
		r.recordWorking(ctx, p, canary)
	case canary.excused, canary.redirect != nil && !workedBefore:
		p.cause = causeOf(canary)
	case workedBefore && r.isAccepted(p, canary.symptom.String()):
		p.cause = acceptedChange
	case workedBefore && canary.transient():
		p.cause = unconfirmed
		r.note("%s %s", r.describeRequest(p, r.canary), canary.describe())
	case workedBefore:
		p.outcome, p.cause, p.absence = removed, "", canary.describe()
	case stable == nil && !canary.requiresLogin():
		p.cause = sparedStable
	default:
		p.cause = causeOf(cmp.Or(stable, canary))
	}
	if canary.symptom == classify.NotFound {
		p.isMissing, p.absence = true, canary.describe()
	}
}

// crawlCausedLoss reports whether the canary now also fails a similar page that it has served. It
// gets many more requests than stable, so it alone may have reached a quota.
func (r *run) crawlCausedLoss(ctx context.Context, t *probe) bool {
	control := cmp.Or(r.crawl.served[discover.Kind(t.page.url)], r.crawl.served[""])
	return control != nil && control != t.page && r.canary.view(ctx, t.endpoint, control.pageTarget).transient()
}
