package rehearsal

import (
	"context"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
)

// pursue decides what a probe's latest loss means. A page differs only if the canary has the loss
// both before and after stable serves it, which rules out an outage that they share.
func (r *run) pursue(ctx context.Context, t *probe, canary *fetch.View) {
	switch {
	case t.streak >= minAttempts && r.isNoPage(ctx, t):
		r.skip(t, notAPage)
	case !r.persists(t, canary), r.hasDifference():
	case t.confirmations < confirmationsFor(t, canary):
		r.stable.ForgetWorkingAssets(startTime)
		if r.askStable(ctx, t, canary) {
			t.confirmations++
		}
	case canary.MayBeBan() && r.isBanned(ctx, t):
		r.skip(t, rateLimited)
	case t.page.Crawled && r.crawlCausedLoss(ctx, t):
		r.fail(t, untested, unconfirmed)
		r.crawl.blocked = maxBlocked
	default:
		r.conclude(ctx, t)
	}
}

// persists reports whether a loss has lasted too long for a cold start or chance.
func (r *run) persists(t *probe, canary *fetch.View) bool {
	patience := startTime
	// Once the other pages of a local version are decided, it has had its time to start.
	hasStarted := r.options.Unpaced && !slices.ContainsFunc(r.open, func(other *probe) bool { return !other.page.Crawled })
	switch {
	case r.options.Static:
		patience = 0
	case hasStarted:
	case canary.Symptom == classify.Failure, canary.Loaded.Throttled, t.mayBeLoadingData():
		patience = coldStartTime
	}
	often := !r.flaky || t.attempts >= flakyAttempts || t.busy >= flakyTime
	steady := t.streak >= minAttempts || t.attempts >= 2*flakyAttempts
	return steady && often && r.hasWaited(t, patience)
}

// confirmationsFor returns how many more times stable must serve a page.
func confirmationsFor(t *probe, canary *fetch.View) int {
	// The first probe of a page began before stable's first response.
	isEnclosed := !t.page.matched && !canary.Succeeded()
	switch {
	case isEnclosed && t.page.Reference.Latency >= fetch.CostlyLatency:
		return 0
	case t.loss.Symptom == classify.Empty.String(), t.loss.Symptom == classify.ChangedField: // a list, such as a queue, may be empty at times
		return minAttempts
	}
	return 1
}

// isBanned reports whether the canary has rejected the probe from the start, and now also rejects
// a page that it has served. It gets more requests than stable, so it exceeds a quota first.
func (r *run) isBanned(ctx context.Context, t *probe) bool {
	served := r.canary.FirstServed[t.endpoint]
	return served != nil && t.streak == t.attempts && r.canary.View(ctx, t.endpoint, served).MayBeBan()
}

// conclude closes a probe whose loss is confirmed, unless both variants have it on some endpoints.
func (r *run) conclude(ctx context.Context, t *probe) {
	p := t.page
	if r.canary.UsesForm(p.Target) { // a session stays on one endpoint
		r.fail(t, differs, "")
		return
	}
	other := r.workingEndpoint(ctx, t)
	if other != nil {
		r.match(ctx, t, other)
	}
	if !p.matched || !r.stableIsUneven(ctx, t) {
		r.fail(t, differs, "")
		return
	}
	p.uneven = true
	r.note("GET %s on %s %s, as does an endpoint of %s", r.nameOf(p), t.endpoint, t.loss.What, r.stable.Name)
	r.close(t)
}

// workingEndpoint returns the view of another endpoint of the canary that has no loss, or nil.
func (r *run) workingEndpoint(ctx context.Context, t *probe) *fetch.View {
	began := time.Now()
	for _, endpoint := range r.canary.Endpoints {
		if endpoint == t.endpoint || time.Since(began) > turnTime {
			continue
		}
		w := r.canary.ViewWithAssets(ctx, endpoint, t.page.Target)
		if w.Succeeded() && r.anyLoss(ctx, t, w) == nil {
			return w
		}
	}
	return nil
}

// stableIsUneven reports whether one endpoint of stable repeatedly has a probe's loss while
// another does not, as with a file that was uploaded to only one machine.
func (r *run) stableIsUneven(ctx context.Context, t *probe) bool {
	hasLoss := func(endpoint string) bool {
		r.stable.ForgetBrokenAssets(endpoint)
		w := r.stable.ViewWithAssets(ctx, endpoint, t.page.Target)
		found := r.lossOf(t.page, w)
		return found != nil && found.Symptom == t.loss.Symptom && !w.Unreachable()
	}
	working := t.page.Reference.Endpoint
	return slices.ContainsFunc(r.stable.Endpoints, func(endpoint string) bool {
		for range minAttempts {
			if endpoint == working || !hasLoss(endpoint) || hasLoss(working) {
				return false
			}
		}
		return true
	})
}
