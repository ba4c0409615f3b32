package rehearsal

import (
	"cmp"
	"context"
	"net/http"
	"path"
	"slices"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/rules"
)

// maxAskedStable limits the server errors that a rollout's crawl looks up on stable, and likewise
// its other suspects.
const maxAskedStable = 20

// triage gives a surveyed page its outcome, or reports that it is a suspect and requires a probe.
func (r *run) triage(ctx context.Context, p *page, canary *fetch.View) (isSuspect bool) {
	stable := p.Reference
	r.canary.LoadAssets(ctx, canary)
	r.addLinks(p, canary)
	r.crawl.blocked++
	if !canary.Throttled() && !canary.Unreachable() {
		r.crawl.blocked = 0
	}
	switch {
	case ctx.Err() != nil:
		return false
	case canary.RateLimited(), canary.Unreachable():
		return true
	case stable == nil && r.isSuspect(canary):
		p.cause = sparedStable
		r.crawl.askedStable[canary.Transient()]++
		return r.crawl.askedStable[canary.Transient()] <= maxAskedStable
	case stable == nil:
	case stable.Throttled(), stable.Unreachable():
		return true
	case isCrawlReference(stable):
		if len(r.newlyMissingScripts(canary)) > 0 && !stable.IsCopy {
			r.stable.LoadAssets(ctx, stable)
		}
		if found := r.breakage(p, canary); found != nil {
			if !stable.IsCopy {
				r.announce(p, found)
			}
			return true
		}
	}
	r.settle(ctx, p, canary)
	return false
}

func isDead(w *fetch.View) bool {
	return w.Symptom == classify.NotFound || w.Symptom == classify.RedirectLoop
}

// isSuspect reports whether only stable can tell if a crawled page of the canary is as it should be.
func (r *run) isSuspect(canary *fetch.View) bool {
	if !canary.Succeeded() {
		return canary.Transient() || isDead(canary)
	}
	throws := canary.IsRendered() && r.unknownException(canary) != ""
	isDamaged := r.closesDocuments() && rules.MayBeCut(canary) || throws
	return isDamaged || len(r.newlyMissingScripts(canary)) > 0
}

// closesDocuments reports whether the site's pages are expected to have their final end tags.
func (r *run) closesDocuments() bool {
	first := r.firstPage().Reference
	return first != nil && first.Complete
}

// hasUnseenSiblings reports whether the page limit leaves out pages of the same kind.
func (r *run) hasUnseenSiblings(p *page) bool {
	kind := discover.Kind(p.URL)
	isUnseen := func(link *discover.Link) bool { return !r.isTaken(link) && discover.Kind(link.URL) == kind }
	return r.crawl.pages >= r.crawl.limit && slices.ContainsFunc(r.crawl.frontier.Links, isUnseen)
}

// isCrawlReference includes a missing page, because a page that the canary adds must work too.
func isCrawlReference(stable *fetch.View) bool {
	return stable.Succeeded() || stable.Symptom == classify.NotFound
}

// breakage is the only kind of loss for which a crawled page fails a version.
func (r *run) breakage(p *page, canary *fetch.View) *rules.Loss {
	stable := p.Reference
	isAdded := stable.Symptom == classify.NotFound
	missing := r.newlyMissingScripts(canary)
	// Older pages may lack the script too, if another server provides its directory.
	if isAdded && len(missing) > 0 && r.hasUnseenSiblings(p) {
		missing = slices.DeleteFunc(missing, func(a fetch.BrokenAsset) bool { return !r.crawl.assetDirectories[discover.TopDirectory(a.Path)] })
	}
	// A build may include templates. By the time of its probe, a real page is known to have a link.
	if isAdded && r.isOpen(p) && !r.crawl.frontier.Find(p.URL).Published {
		return nil
	}
	for _, found := range rules.Breakages(stable, canary, missing) {
		isExcused := r.isAccepted(p, found.Symptom) || isAdded && r.failedBefore(p)
		if !isExcused {
			return found
		}
	}
	return nil
}

// failedBefore reports whether stable has the same dead link, or fails for its own records of a route.
func (r *run) failedBefore(p *page) bool {
	failsAlike := func(other *page) bool {
		return other.failsOnStable && discover.DifferOnlyInIDs(other.URL, p.URL)
	}
	return r.isLinkedBy(p, discover.Stable) || slices.ContainsFunc(r.pages, failsAlike)
}

// newlyMissingScripts leaves out the directories in which a page that works has a missing file too.
// That difference is accepted, or a server in front of both versions serves the directory.
func (r *run) newlyMissingScripts(canary *fetch.View) []fetch.BrokenAsset {
	return slices.DeleteFunc(canary.BrokenFiles(), func(a fetch.BrokenAsset) bool {
		top := discover.TopDirectory(a.Path)
		isServedElsewhere := r.crawl.tolerated[top] && !r.crawl.assetDirectories[top]
		return !a.IsScript || isServedElsewhere || r.crawl.tolerated[path.Dir(a.Path)]
	})
}

// settle gives its outcome to a crawled page that is not broken. Stable may not have been requested.
func (r *run) settle(ctx context.Context, p *page, canary *fetch.View) {
	stable := p.Reference
	workedBefore := stable != nil && stable.Succeeded()
	p.failsOnStable = stable != nil && stable.Status == http.StatusInternalServerError
	p.outcome = untested
	switch {
	case canary.Succeeded():
		r.recordWorking(ctx, p, canary)
	case canary.Excused, canary.Redirect != nil && (!workedBefore || canary.RedirectKind() == classify.WithinSite):
		p.cause = causeOf(canary)
	case workedBefore && r.isAccepted(p, canary.Symptom.String()):
		p.cause = acceptedChange
	case workedBefore && canary.Transient():
		p.cause = unconfirmed
		r.note("%s %s", r.describeRequest(p, r.canary), canary.Describe())
	case workedBefore:
		p.outcome, p.cause, p.absence = removed, "", canary.Describe()
	case stable == nil && !canary.RequiresLogin():
		p.cause = sparedStable
	default:
		p.cause = causeOf(cmp.Or(stable, canary))
	}
	if isDead(canary) {
		p.isMissing, p.absence = true, canary.Describe()
	}
}

// crawlCausedLoss reports whether the canary now also fails a similar page that it has served. It
// gets many more requests than stable, so it alone may have reached a quota.
func (r *run) crawlCausedLoss(ctx context.Context, t *probe) bool {
	control := cmp.Or(r.crawl.served[discover.Kind(t.page.URL)], r.crawl.served[""])
	return control != nil && control != t.page && r.canary.View(ctx, t.endpoint, control.Target).Transient()
}
