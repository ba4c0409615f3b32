package rehearsal

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
)

const (
	// A loss must persist for minAttempts, and until the canary has had time to start. That takes
	// longer if it fails, and not if it responds wrongly.
	minAttempts   = 4
	startTime     = 15 * time.Second
	coldStartTime = 45 * time.Second
	// Where requests fail at random, it must also persist for flakyAttempts, or for attempts that
	// take flakyTime together.
	flakyAttempts = 20
	flakyTime     = time.Minute
)

// A probe compares one page on one endpoint of the canary. It stays open until match, skip or
// fail gives the page an outcome. An attempt that shows nothing leaves an earlier loss in place.
type probe struct {
	page       *page
	endpoint   string
	began, due time.Time

	loss     *loss         // of the latest attempt that saw the page
	attempts int           // with any loss
	streak   int           // in a row with the symptom of loss
	busy     time.Duration // the total latency of those attempts
	blocked  int           // attempts in a row that did not see the page

	stable        retries
	confirmations int
}

// attempt requests a page from the canary, and from stable only if that is required.
func (r *run) attempt(ctx context.Context, t *probe) {
	defer func() { t.due = time.Now().Add(retryPause) }()
	if t.loss == nil && !slices.Contains(r.canary.endpoints, t.endpoint) {
		t.endpoint = r.canary.endpoints[0]
	}
	if !t.began.IsZero() {
		r.canary.forgetBrokenAssets(t.endpoint)
	}
	r.reportProgress()
	t.began = cmp.Or(t.began, time.Now())
	canary := r.canary.viewWithAssets(ctx, t.endpoint, t.page)
	if t.page.reference == nil && !r.askStable(ctx, t, canary) {
		return
	}
	if canary.unreachable() || canary.rateLimited() {
		r.block(t, canary)
		return
	}
	found, known := r.compare(ctx, t, canary)
	switch {
	case ctx.Err() != nil, !known:
	case found == notSent:
		r.skip(t, withheld)
	case found != nil:
		t.add(found, canary)
		r.pursue(ctx, t, canary)
	case t.limitHidesLoss(canary):
		r.block(t, canary)
	default:
		r.match(t, canary)
	}
}

// limitHidesLoss reports whether an asset may no longer differ only because a variant throttles it.
func (t *probe) limitHidesLoss(canary *view) bool {
	onStable := t.page.reference.loaded.throttled && len(canary.loaded.broken) > 0
	lostAsset := t.loss != nil && t.loss.symptom == comparison.LostAsset
	return lostAsset && (onStable || canary.loaded.rateLimited)
}

func (t *probe) add(found *loss, canary *view) {
	if t.loss == nil || t.loss.symptom != found.symptom {
		t.streak = 0
	}
	t.loss, t.blocked = found, 0
	t.attempts++
	t.streak++
	t.busy += canary.latency + canary.loaded.latency
}

// compare returns the canary's loss against the page's reference. It loads stable's assets only if
// they decide that, and the result is unknown while they may be disturbed.
func (r *run) compare(ctx context.Context, t *probe, canary *view) (found *loss, known bool) {
	p, stable := t.page, t.page.reference
	rendered := r.renderReference(ctx, t, canary)
	hasNoAssets := canary.succeeded() && len(canary.assets) == 0
	needsAssets := !rendered && (canary.loaded.hasBroken() || hasNoAssets)
	if needsAssets {
		r.stable.loadAssets(ctx, stable)
	}
	if needsAssets && stable.loaded.unreachable {
		r.askStable(ctx, t, canary)
		return nil, false
	}
	found = r.anyLoss(ctx, t, canary)
	if found != nil && r.moveToBrowser(p, canary) {
		return nil, false
	}
	return found, found != nil || !needsAssets || !stable.loaded.disturbed
}

// anyLoss is lossOf with the rules that consider other pages too.
func (r *run) anyLoss(ctx context.Context, t *probe, canary *view) *loss {
	p := t.page
	switch {
	case p.landing && r.lacksLoginRequest(canary):
		return notSent
	case p.loggedIn:
		return r.lossOf(p, canary)
	}
	if found := cmp.Or(r.lostToOnePage(t, canary), r.lossOf(p, canary), r.lostWithinLayout(p, canary)); found != nil {
		return found
	}
	return r.lostLinks(ctx, p, canary)
}

// lossOf returns the first loss of a view that is not accepted.
func (r *run) lossOf(p *page, w *view) *loss {
	found := firstLoss(p.reference, w, func(symptom string) bool { return r.isAccepted(p, symptom) })
	if p.loggedIn {
		return withoutContent(found)
	}
	return found
}

func (r *run) isAccepted(p *page, symptom string) bool {
	return classify.Covers(r.accepted, symptom+":"+p.exactName())
}

// hasWaited reports whether both a probe's time to start and the rollout's warm-up are over.
func (r *run) hasWaited(t *probe, patience time.Duration) bool {
	return time.Since(t.began) >= patience && time.Since(r.began) >= r.warmup
}

// block handles an attempt that a rate limit or a failed connection kept from seeing the page.
func (r *run) block(t *probe, canary *view) {
	t.blocked++
	others := slices.DeleteFunc(slices.Clone(r.canary.endpoints), func(e string) bool { return e == t.endpoint })
	switch {
	case t.loss != nil:
		if t.blocked >= flakyAttempts {
			r.fail(t, untested, unconfirmed)
		}
	case !canary.unreachable():
		if t.blocked >= briefRetries {
			r.skip(t, rateLimited)
		}
	case len(others) > 0 && r.hasWaited(t, startTime):
		r.note("the endpoint %s cannot be reached from the host, and was not tested", t.endpoint)
		r.canary.endpoints = others
	case r.hasWaited(t, coldStartTime):
		r.unreachable = canary.err
	}
}

// match closes a probe whose latest attempt had no loss.
func (r *run) match(t *probe, canary *view) {
	p := t.page
	r.flaky = r.flaky || t.loss != nil
	switch {
	case !p.reference.succeeded():
		r.skip(t, causeOf(p.reference))
		return
	case !canary.succeeded() && canary.redirect != nil:
		r.skip(t, notFollowed)
		return
	case !canary.succeeded():
		r.skip(t, acceptedChange)
		return
	case p.reference.requiresLogin():
		p.outcome, p.cause = untested, loginRequired
	default:
		p.outcome, p.cause = works, ""
	}
	p.matched = true
	if len(r.accepted) > 0 && firstLoss(p.reference, canary, func(string) bool { return false }) != nil {
		p.accepted = true
	}
	r.close(t)
	if canary.isRendered() {
		p.approved = canary
	}
	if p.isPublic() && !p.loggedIn {
		r.noteLimits(p, canary)
		r.noteRendering(p, canary)
	}
}

// noteLimits records what a matching page lacks, or what of it was not tested.
func (r *run) noteLimits(p *page, canary *view) {
	request := r.describeRequest(p, r.canary)
	if lost := p.reference.outline.lostKeys(canary.outline); lost > 0 {
		r.note("%s lacks %s of %s", request, plural(lost, "JSON key"), r.stable.name)
	}
	if canary.loaded.incomplete || canary.loaded.rateLimited {
		r.note("%s has assets that were not loaded, because of a limit", request)
	}
	if broken := canary.loaded.broken; len(broken) > 0 {
		r.note("the asset %.120s %s; that is accepted, or %s serves none like it either", broken[0].path, broken[0].problem, r.stable.name)
	}
}

// skip closes a probe without a comparison. The result of another endpoint remains valid.
func (r *run) skip(t *probe, why cause) {
	p := t.page
	if p.matched {
		p.uneven = true
		r.note("GET %s was not compared on %s: %s", r.nameOf(p), t.endpoint, why)
	} else {
		p.outcome, p.cause = untested, why
	}
	r.close(t)
}

// fail closes a probe whose loss remains.
func (r *run) fail(t *probe, result outcome, why cause) {
	p := t.page
	p.outcome, p.cause, p.loss = result, why, t.loss
	if p.matched {
		p.endpoint = t.endpoint
	}
	r.close(t)
}

func (r *run) close(t *probe) {
	r.open = slices.DeleteFunc(r.open, func(other *probe) bool { return other == t })
}
