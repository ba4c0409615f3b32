package rehearsal

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// pursue decides what a probe's latest loss means. A page differs only if the canary has the loss
// both before and after stable serves it, which rules out an outage that they share.
func (c *confirmation) pursue(ctx context.Context, t *probe, canary *fetch.View) {
	switch {
	case t.streak >= minAttempts && c.explainer.isNoPage(ctx, t):
		c.skip(t, notAPage)
	case !c.persists(t, canary), c.ledger.hasDifference():
	case t.confirmations < confirmationsFor(t, canary):
		c.stable.ForgetWorkingAssets(startTime)
		if c.askStable(ctx, t, canary) {
			t.confirmations++
		}
	case canary.MayBeBan() && c.isBanned(ctx, t):
		c.skip(t, rateLimited)
	case t.page.Crawled && isBarelySlower(t.page.Reference, canary):
		c.leaveUnconfirmed(t)
	case t.page.Crawled && c.screening.crawlCausedLoss(ctx, t.page, t.endpoint):
		c.leaveUnconfirmed(t)
		c.hitQuota = true
	default:
		c.conclude(ctx, t)
	}
}

// isBarelySlower reports whether the canary misses a time limit that stable comes close to. Among
// hundreds of pages, one may do so by chance.
func isBarelySlower(stable, canary *fetch.View) bool {
	return errors.Is(canary.Err, context.DeadlineExceeded) && stable.Latency > fetch.RequestTimeout/2
}

// persists reports whether a loss has lasted too long for a cold start or chance.
func (c *confirmation) persists(t *probe, canary *fetch.View) bool {
	patience := startTime
	// Once the other pages of a local version are decided, it has had its time to start.
	hasStarted := c.options.Unpaced && !slices.ContainsFunc(c.open, func(other *probe) bool { return !other.page.Crawled })
	switch {
	case c.options.Static:
		patience = 0
	case hasStarted:
	case canary.Symptom == classify.Failure, canary.Loaded.Throttled, t.mayBeLoadingData():
		patience = coldStartTime
	}
	often := !c.flaky || t.attempts >= flakyAttempts || t.busy >= flakyTime
	steady := t.streak >= minAttempts || t.attempts >= 2*flakyAttempts
	return steady && often && c.hasWaited(t, patience)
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
func (c *confirmation) isBanned(ctx context.Context, t *probe) bool {
	served := c.canary.FirstServed[t.endpoint]
	return served != nil && t.streak == t.attempts && c.canary.View(ctx, t.endpoint, served).MayBeBan()
}

// conclude closes a probe whose loss is confirmed, unless both variants have it on some endpoints.
func (c *confirmation) conclude(ctx context.Context, t *probe) {
	p := t.page
	if c.canary.UsesForm(p.Target) { // a session stays on one endpoint
		c.confirm(t)
		return
	}
	other := c.workingEndpoint(ctx, t)
	if other != nil {
		c.match(ctx, t, other)
	}
	if !p.matched || !c.stableIsUneven(ctx, t) {
		c.confirm(t)
		return
	}
	p.uneven = true
	c.ledger.note("GET %s on %s %s, as does an endpoint of %s", c.ledger.nameOf(p), t.endpoint, t.loss.What, c.stable.Name)
	c.drop(t)
}

// workingEndpoint returns the view of another endpoint of the canary that has no loss, or nil.
func (c *confirmation) workingEndpoint(ctx context.Context, t *probe) *fetch.View {
	began := time.Now()
	for _, endpoint := range c.canary.Endpoints {
		if endpoint == t.endpoint || time.Since(began) > turnTime {
			continue
		}
		w := c.canary.ViewWithAssets(ctx, endpoint, t.page.Target)
		if w.Succeeded() && c.comparer.loss(ctx, t.page, w, &t.shape) == nil {
			return w
		}
	}
	return nil
}

// stableIsUneven reports whether one endpoint of stable repeatedly has a probe's loss while
// another does not, as with a file that was uploaded to only one machine.
func (c *confirmation) stableIsUneven(ctx context.Context, t *probe) bool {
	hasLoss := func(endpoint string) bool {
		c.stable.ForgetBrokenAssets(endpoint)
		w := c.stable.ViewWithAssets(ctx, endpoint, t.page.Target)
		found := c.comparer.quickLoss(t.page, w)
		return found != nil && found.Symptom == t.loss.Symptom && !w.Unreachable()
	}
	working := t.page.Reference.Endpoint
	return slices.ContainsFunc(c.stable.Endpoints, func(endpoint string) bool {
		for range minAttempts {
			if endpoint == working || !hasLoss(endpoint) || hasLoss(working) {
				return false
			}
		}
		return true
	})
}
