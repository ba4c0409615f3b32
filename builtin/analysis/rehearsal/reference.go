package rehearsal

import (
	"context"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// askStable reports whether it has got a new reference for a page. Otherwise a later attempt
// retries, until stable has failed often enough to close the probe.
func (c *confirmation) askStable(ctx context.Context, t *probe, canary *fetch.View) bool {
	b := c.baseline
	switch {
	case b.lost != nil:
		b.unverified = b.unverified || canary.LooksBroken() && !canary.Unreachable()
		c.giveUp(t, stableUnreachable, true)
		return false
	case b.isDown() && !canary.LooksBroken() && c.stable.WasReached: // do not delay its fix
		c.giveUp(t, stableFails, true)
		return false
	case !t.stable.IsDue():
		return false
	}
	stable := b.view(ctx, t.page)
	if t.loss != nil && b.hasLostSession(ctx, t.page, stable) {
		t.loss = &rules.Loss{Symptom: t.loss.Symptom, What: t.loss.What + ", and has ended the session", Stable: workedUntilThen}
		c.confirm(t)
		return false
	}
	if c.comparer.fields.isDenialReference(ctx, t.page, stable, canary) || isReference(t.page, stable, canary) {
		c.flaky = c.flaky || t.stable.Failures > 0
		t.page.Reference, t.stable = stable, fetch.Retries{}
		return true
	}
	if b.problem == "" && !t.page.LoggedIn {
		b.problem = c.ledger.describeRequest(t.page, c.stable) + " " + stable.Describe()
		b.advice = adviceFor(stable)
	}
	t.stable.Add(&stable.Response)
	switch {
	case t.stable.Failures < retriesFor(t, stable, canary) && !c.isSettled(t, stable, canary):
	case t.loss == nil && c.isFix(stable, canary):
		t.page.failsOnStable = true
		c.siteMap.addLinks(t.page, canary)
		c.match(ctx, t, canary)
		c.drop(t)
	case stable.Unreachable():
		b.lost = stable.Err
	case stable.RateLimited() && canary.Symptom == classify.Failure:
		t.loss = &rules.Loss{Symptom: canary.Symptom.String(), What: canary.Describe()}
		c.leaveUnconfirmed(t)
	default:
		t.page.failsOnStable = c.stable.HasServed && isApplicationError(stable)
		c.giveUp(t, causeOf(stable), stable.Transient() || stable.Status != canary.Status)
	}
	return false
}

// isSettled reports whether it is not worth waiting for stable to recover, because both variants
// have started, and are likely to keep failing a page alike.
func (c *confirmation) isSettled(t *probe, stable, canary *fetch.View) bool {
	isFix := t.loss == nil && c.isFix(stable, canary) && t.stable.Failures >= fetch.BriefRetries
	if isFix || stable.SpeaksOtherProtocol() {
		return true
	}
	hasStarted := c.stable.HasServed && c.canary.HasServed
	failAlike := stable.Status == canary.Status && !stable.Throttled() && !stable.Unreachable()
	isImpatient := t.loss == nil && (c.options.Unpaced || t.page.Crawled)
	return hasStarted && failAlike && isImpatient
}

// giveUp closes a probe for which stable has no response. A disturbance does not explain a loss.
func (c *confirmation) giveUp(t *probe, why cause, disturbed bool) {
	if disturbed && t.loss != nil {
		c.leaveUnconfirmed(t)
	} else {
		c.skip(t, why)
	}
}

// isReference reports whether stable's response says what to expect of the canary. One without
// content, such as a redirect to another site, rules out only the plainest faults.
func isReference(p *page, stable, canary *fetch.View) bool {
	isAdded := p.Crawled && stable.Symptom == classify.NotFound // it must work too
	isNormal := stable.Excused && !stable.Transient() || stable.Redirect != nil
	showsFault := isNormal && rules.LostResponse(stable, canary) != nil
	return stable.Succeeded() || isAdded || showsFault
}

// retriesFor returns how often stable must fail a page before the rehearsal stops requesting it.
func retriesFor(t *probe, stable, canary *fetch.View) int {
	alike := stable.Status == canary.Status
	switch {
	case alike && (stable.Symptom == classify.Denied || stable.Redirect != nil):
		return 1
	case stable.Unreachable(), !stable.Transient():
		return fetch.BriefRetries
	case t.loss != nil:
		return fetch.LongRetries
	case !canary.LooksBroken(), canary.RateLimited():
		return fetch.BriefRetries
	case alike:
		return fetch.PatientRetries
	}
	return fetch.LongRetries
}

// isFix reports whether the canary serves a page for which stable's application reports an error.
// A rollout does not count that as a comparison, so that the fix is still judged by its traffic.
func (c *confirmation) isFix(stable, canary *fetch.View) bool {
	return c.options.BothVersions && isApplicationError(stable) && canary.Succeeded()
}
