package rehearsal

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/shape"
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

	quickPause = 100 * time.Millisecond
)

// A probe compares one page on one endpoint of the canary. It stays open until match, skip or
// fail gives the page an outcome. An attempt that shows nothing leaves an earlier loss in place.
type probe struct {
	page       *page
	endpoint   string
	began, due time.Time

	loss     *rules.Loss   // of the latest attempt that saw the page
	attempts int           // with any loss
	streak   int           // in a row with the symptom of loss
	busy     time.Duration // the total latency of those attempts
	blocked  int           // attempts in a row that did not see the page

	stable        fetch.Retries
	confirmations int
	shape         shape.Shape // of all its responses
}

// attempt requests a page from the canary, and from stable only if that is required.
func (r *run) attempt(ctx context.Context, t *probe) {
	defer func() { t.due = time.Now().Add(r.pauseAfter(t)) }()
	if t.loss == nil && !slices.Contains(r.canary.Endpoints, t.endpoint) {
		t.endpoint = r.canary.Endpoints[0]
	}
	if !t.began.IsZero() {
		r.canary.ForgetBrokenAssets(t.endpoint)
	}
	r.reportProgress()
	p := t.page
	if t.began.IsZero() && r.startsWithMarkup(p) {
		p.InBrowser = false
	}
	t.began = cmp.Or(t.began, time.Now())
	canary := r.canary.ViewWithAssets(ctx, t.endpoint, p.Target)
	isBlocked := canary.Unreachable() || canary.RateLimited()
	crawlsCanaryOnly := p.Crawled && !r.options.BothVersions
	sparesStable := crawlsCanaryOnly && (isBlocked || !r.isSuspect(canary))
	switch {
	case p.Reference == nil && !sparesStable && !r.askStable(ctx, t, canary):
	case isBlocked:
		r.block(t, canary)
	case p.Reference == nil:
		r.addLinks(p, canary)
		r.match(ctx, t, canary)
	default:
		r.evaluate(ctx, t, canary)
	}
}

// pauseAfter returns the time until a probe's next attempt. Local versions that have had their time
// to start need no pause to show that a loss repeats.
func (r *run) pauseAfter(t *probe) time.Duration {
	hasStarted := r.hasDifference() || r.options.Static
	repeatsLoss := t.loss != nil && t.blocked == 0 && t.attempts <= minAttempts
	if r.isUnpaced() && hasStarted && repeatsLoss {
		return quickPause
	}
	return fetch.RetryPause
}

// evaluate advances a probe with a view of the canary, once the page has a reference.
func (r *run) evaluate(ctx context.Context, t *probe, canary *fetch.View) {
	if !t.page.InBrowser && r.startsWithMarkup(t.page) {
		r.openIfDue(ctx, t.page, canary)
	}
	found, known := r.compare(ctx, t, canary)
	r.addLinks(t.page, canary)
	switch {
	case ctx.Err() != nil, !known:
	case found == rules.NotSent:
		r.skip(t, withheld)
	case found != nil && r.explain(ctx, t, found, canary):
	case found != nil:
		r.announce(t.page, found)
		t.add(found, canary)
		r.pursue(ctx, t, canary)
	case t.limitHidesLoss(canary):
		r.block(t, canary)
	default:
		r.match(ctx, t, canary)
	}
}

// limitHidesLoss reports whether an asset may no longer differ only because a variant throttles it.
func (t *probe) limitHidesLoss(canary *fetch.View) bool {
	onStable := t.page.Reference.Loaded.Throttled && len(canary.Loaded.Broken) > 0
	lostAsset := t.loss != nil && t.loss.Symptom == comparison.LostAsset
	return lostAsset && (onStable || canary.Loaded.RateLimited)
}

func (t *probe) add(found *rules.Loss, canary *fetch.View) {
	if t.loss == nil || t.loss.Symptom != found.Symptom {
		t.streak = 0
	}
	t.loss, t.blocked = found, 0
	t.attempts++
	t.streak++
	t.busy += canary.Latency + canary.Loaded.Latency
}

// compare returns the canary's loss against the page's reference. It loads stable's assets only if
// they decide that, and the result is unknown while they may be disturbed.
func (r *run) compare(ctx context.Context, t *probe, canary *fetch.View) (found *rules.Loss, known bool) {
	p, stable := t.page, t.page.Reference
	usedLocalAPI := r.explorer.UsesLocalAPI()
	rendered := r.renderReference(ctx, t, canary)
	if r.explorer.UsesLocalAPI() != usedLocalAPI { // the canary may now use it too
		return nil, false
	}
	hasNoAssets := canary.Succeeded() && len(canary.Assets) == 0 && !p.Crawled
	needsAssets := !rendered && (canary.Loaded.HasBroken() || hasNoAssets)
	if needsAssets {
		r.stable.LoadAssets(ctx, stable)
	}
	if needsAssets && stable.Loaded.Unreachable {
		r.askStable(ctx, t, canary)
		return nil, false
	}
	found = r.anyLoss(ctx, t, canary)
	if found != nil && !p.Crawled && r.moveToBrowser(p, canary) {
		return nil, false
	}
	// A local version that serves its pages will not find a missing file later.
	mayRecover := stable.Loaded.Disturbed && (!r.options.Unpaced || stable.Loaded.Failed)
	return found, found != nil || !needsAssets || !mayRecover
}

// anyLoss is lossOf with the rules that consider other pages too.
func (r *run) anyLoss(ctx context.Context, t *probe, canary *fetch.View) *rules.Loss {
	p := t.page
	if p.Crawled {
		return r.breakage(p, canary)
	}
	r.completeCORS(ctx, p, canary)
	switch {
	case p.Landing && r.lacksLoginRequest(canary):
		return rules.NotSent
	case p.LoggedIn:
		return cmp.Or(r.lossOf(p, canary), r.lostFields(t, canary))
	}
	if found := r.lostAuthentication(p, canary); found != nil {
		return found
	}
	if found := cmp.Or(r.lostToOnePage(t, canary), r.lossOf(p, canary), r.lostFields(t, canary), r.lostWithinLayout(p, canary)); found != nil {
		return found
	}
	return r.lostLinks(ctx, p, canary)
}

// lossOf returns the first loss of a view that is not accepted.
func (r *run) lossOf(p *page, w *fetch.View) *rules.Loss {
	if p.Crawled {
		return r.breakage(p, w)
	}
	found := rules.FirstLoss(p.Reference, w, func(symptom string) bool { return r.isAccepted(p, symptom) })
	if p.LoggedIn {
		return withoutContent(found, w)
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
func (r *run) block(t *probe, canary *fetch.View) {
	t.blocked++
	others := slices.DeleteFunc(slices.Clone(r.canary.Endpoints), func(e string) bool { return e == t.endpoint })
	switch {
	case t.loss != nil:
		if t.blocked >= flakyAttempts {
			r.fail(t, untested, unconfirmed)
		}
	case !canary.Unreachable():
		if t.blocked >= fetch.BriefRetries {
			r.skip(t, rateLimited)
		}
	case len(others) > 0 && r.hasWaited(t, startTime):
		r.note("the endpoint %s cannot be reached from the host, and was not tested", t.endpoint)
		r.canary.Endpoints = others
	case r.hasWaited(t, coldStartTime):
		r.unreachable = canary.Err
	}
}
