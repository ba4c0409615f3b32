package rehearsal

import (
	"context"
	"net/http"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/rules"
)

// downAfter is how many failures show that a stable variant that has served nothing is down.
const downAfter = 20

// A baseline is what a run knows about stable as a whole.
type baseline struct {
	current     int // the index of the endpoint in use, which changes when it fails
	failures    int
	problem     string // the first reason why a page could not be compared
	advice      string // for that problem, if it has its own
	withoutCORS int    // the pages for which an Origin made no difference

	lost       error // why no endpoint can be reached any more
	unverified bool  // a page looked broken on the canary after that
}

// viewStable tries other endpoints if one cannot be reached.
func (r *run) viewStable(ctx context.Context, p *page) (w *fetch.View) {
	b := &r.baseline
	for range r.stable.Endpoints {
		w = r.stable.View(ctx, r.stable.Endpoints[b.current], p.Target)
		if !w.Succeeded() {
			b.current = (b.current + 1) % len(r.stable.Endpoints)
		}
		if !w.Unreachable() {
			break
		}
	}
	if w.Transient() {
		b.failures++
	}
	return w
}

// askStable reports whether it has got a new reference for a page. Otherwise a later attempt
// retries, until stable has failed often enough to close the probe.
func (r *run) askStable(ctx context.Context, t *probe, canary *fetch.View) bool {
	b := &r.baseline
	isDown := !r.stable.HasServed && b.failures >= downAfter
	switch {
	case b.lost != nil:
		b.unverified = b.unverified || canary.LooksBroken() && !canary.Unreachable()
		r.giveUp(t, stableUnreachable, true)
		return false
	case isDown && !canary.LooksBroken() && r.stable.WasReached: // do not delay its fix
		r.giveUp(t, stableFails, true)
		return false
	case !t.stable.IsDue():
		return false
	}
	stable := r.viewStable(ctx, t.page)
	suitsCrawl := t.page.Crawled && isCrawlReference(stable)
	if r.isDenialReference(ctx, t.page, stable, canary) || isReference(stable, canary) || suitsCrawl {
		r.flaky = r.flaky || t.stable.Failures > 0
		t.page.Reference, t.stable = stable, fetch.Retries{}
		return true
	}
	if b.problem == "" && !t.page.LoggedIn {
		b.problem = r.describeRequest(t.page, r.stable) + " " + stable.Describe()
		b.advice = adviceFor(stable)
	}
	t.stable.Add(&stable.Response)
	switch {
	case t.stable.Failures < retriesFor(t, stable, canary) && !r.isSettled(t, stable, canary):
	case t.loss == nil && r.isFix(stable, canary):
		t.page.failsOnStable = true
		r.addLinks(t.page, canary)
		r.recordWorking(ctx, t.page, canary)
		r.close(t)
	case stable.Unreachable():
		b.lost = stable.Err
	case stable.RateLimited() && canary.Symptom == classify.Failure:
		t.loss = &rules.Loss{Symptom: canary.Symptom.String(), What: canary.Describe()}
		r.fail(t, untested, unconfirmed)
	default:
		t.page.failsOnStable = r.stable.HasServed && stable.Status == http.StatusInternalServerError
		r.giveUp(t, causeOf(stable), stable.Transient() || stable.Status != canary.Status)
	}
	return false
}

// isSettled reports whether it is not worth waiting for stable to recover, because both variants
// have started, and are likely to keep failing a page alike.
func (r *run) isSettled(t *probe, stable, canary *fetch.View) bool {
	isFix := t.loss == nil && r.isFix(stable, canary) && t.stable.Failures >= fetch.BriefRetries
	if isFix || stable.SpeaksOtherProtocol() {
		return true
	}
	hasStarted := r.stable.HasServed && r.canary.HasServed
	failAlike := stable.Status == canary.Status && !stable.Throttled() && !stable.Unreachable()
	isImpatient := t.loss == nil && (r.options.Unpaced || t.page.Crawled)
	return hasStarted && failAlike && isImpatient
}

// giveUp closes a probe for which stable has no response. A disturbance does not explain a loss.
func (r *run) giveUp(t *probe, why cause, disturbed bool) {
	if disturbed && t.loss != nil {
		r.fail(t, untested, unconfirmed)
	} else {
		r.skip(t, why)
	}
}

// isReference reports whether stable's response says what to expect of the canary. One without
// content, such as a redirect to another site, rules out only the plainest faults.
func isReference(stable, canary *fetch.View) bool {
	isNormal := stable.Excused && !stable.Transient() || stable.Redirect != nil
	return stable.Succeeded() || isNormal && rules.LostResponse(stable, canary) != nil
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

// causeOf explains a response of stable that has no content.
func causeOf(stable *fetch.View) cause {
	switch {
	case stable.RateLimited():
		return rateLimited
	case stable.RequiresLogin():
		return loginRequired
	case stable.Redirect != nil:
		return notFollowed
	case stable.Excused:
		return acceptedChange
	}
	return stableFails
}

// maxWithoutCORS is how many needless requests stable gets for remembered pages without CORS.
const maxWithoutCORS = 3

// completeCORS tests a page with an Origin if it may be meant for other sites.
func (r *run) completeCORS(ctx context.Context, p *page, canary *fetch.View) {
	stable := p.Reference
	if !stable.Succeeded() || !canary.Succeeded() || r.stable.UsesForm(p.Target) {
		return
	}
	mayBeAPI := !p.IsLinked() && (!stable.IsHTML() || stable.CORS.Varies)
	isWorthARequest := p.Listed || stable.CORS.Varies || r.baseline.withoutCORS < maxWithoutCORS
	isUnknown := mayBeAPI && !stable.CORS.IsKnown && isWorthARequest
	if stable.CORS.Origin == "" && !isUnknown {
		return
	}
	r.canary.TestCORS(ctx, p.Target, canary)
	if canary.CORS.Read || stable.CORS.Origin != "" {
		return
	}
	r.stable.TestCORS(ctx, p.Target, stable)
	if stable.CORS.Origin == "" {
		r.baseline.withoutCORS++
	}
}
