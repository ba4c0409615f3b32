package rehearsal

import (
	"context"
	"net/http"

	"github.com/dodona-project/dodona/internal/classify"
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
func (r *run) viewStable(ctx context.Context, p *page) (w *view) {
	b := &r.baseline
	for range r.stable.endpoints {
		w = r.stable.view(ctx, r.stable.endpoints[b.current], p.pageTarget)
		if !w.succeeded() {
			b.current = (b.current + 1) % len(r.stable.endpoints)
		}
		if !w.unreachable() {
			break
		}
	}
	if w.transient() {
		b.failures++
	}
	return w
}

// askStable reports whether it has got a new reference for a page. Otherwise a later attempt
// retries, until stable has failed often enough to close the probe.
func (r *run) askStable(ctx context.Context, t *probe, canary *view) bool {
	b := &r.baseline
	isDown := !r.stable.hasServed && b.failures >= downAfter
	switch {
	case b.lost != nil:
		b.unverified = b.unverified || canary.looksBroken() && !canary.unreachable()
		r.giveUp(t, stableUnreachable, true)
		return false
	case isDown && !canary.looksBroken() && r.stable.wasReached: // do not delay its fix
		r.giveUp(t, stableFails, true)
		return false
	case !t.stable.isDue():
		return false
	}
	stable := r.viewStable(ctx, t.page)
	if isReference(stable, canary) || t.page.crawled && isCrawlReference(stable) {
		r.flaky = r.flaky || t.stable.failures > 0
		t.page.reference, t.stable = stable, retries{}
		return true
	}
	if b.problem == "" && !t.page.loggedIn {
		b.problem = r.describeRequest(t.page, r.stable) + " " + stable.describe()
		b.advice = adviceFor(stable)
	}
	t.stable.add(&stable.response)
	switch {
	case t.stable.failures < retriesFor(t, stable, canary) && !r.isSettled(t, stable, canary):
	case t.loss == nil && r.isFix(stable, canary):
		t.page.failsOnStable = true
		r.addLinks(t.page, canary)
		r.recordWorking(ctx, t.page, canary)
		r.close(t)
	case stable.unreachable():
		b.lost = stable.err
	case stable.rateLimited() && canary.symptom == classify.Failure:
		t.loss = &loss{symptom: canary.symptom.String(), what: canary.describe()}
		r.fail(t, untested, unconfirmed)
	default:
		t.page.failsOnStable = r.stable.hasServed && stable.status == http.StatusInternalServerError
		r.giveUp(t, causeOf(stable), stable.transient() || stable.status != canary.status)
	}
	return false
}

// isSettled reports whether it is not worth waiting for stable to recover, because both variants
// have started, and are likely to keep failing a page alike.
func (r *run) isSettled(t *probe, stable, canary *view) bool {
	if stable.speaksOtherProtocol() {
		return true
	}
	hasStarted := r.stable.hasServed && r.canary.hasServed
	failAlike := stable.status == canary.status && !stable.throttled() && !stable.unreachable()
	isImpatient := t.loss == nil && (r.options.Unpaced || t.page.crawled)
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
func isReference(stable, canary *view) bool {
	isNormal := stable.excused && !stable.transient() || stable.redirect != nil
	return stable.succeeded() || isNormal && lostResponse(stable, canary) != nil
}

// retriesFor returns how often stable must fail a page before the rehearsal stops requesting it.
func retriesFor(t *probe, stable, canary *view) int {
	alike := stable.status == canary.status
	switch {
	case alike && (stable.symptom == classify.Denied || stable.redirect != nil):
		return 1
	case stable.unreachable(), !stable.transient():
		return briefRetries
	case t.loss != nil:
		return longRetries
	case !canary.looksBroken(), canary.rateLimited():
		return briefRetries
	case alike:
		return patientRetries
	}
	return longRetries
}

// causeOf explains a response of stable that has no content.
func causeOf(stable *view) cause {
	switch {
	case stable.rateLimited():
		return rateLimited
	case stable.requiresLogin():
		return loginRequired
	case stable.redirect != nil:
		return notFollowed
	case stable.excused:
		return acceptedChange
	}
	return stableFails
}

// maxWithoutCORS is how many needless requests stable gets, if the site does not use CORS.
const maxWithoutCORS = 3

// completeCORS tests a page with an Origin if it may be meant for other sites.
func (r *run) completeCORS(ctx context.Context, p *page, canary *view) {
	stable := p.reference
	if !stable.succeeded() || !canary.succeeded() || r.stable.usesForm(p.pageTarget) {
		return
	}
	mayBeAPI := !p.isLinked() && (!stable.isHTML() || stable.cors.varies)
	isUnknown := mayBeAPI && !stable.cors.isKnown && r.baseline.withoutCORS < maxWithoutCORS
	if stable.cors.origin == "" && !isUnknown {
		return
	}
	r.canary.testCORS(ctx, p.pageTarget, canary)
	if canary.cors.read || stable.cors.origin != "" {
		return
	}
	r.stable.testCORS(ctx, p.pageTarget, stable)
	if stable.cors.origin == "" {
		r.baseline.withoutCORS++
	}
}
