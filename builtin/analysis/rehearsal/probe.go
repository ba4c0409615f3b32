package rehearsal

import (
	"context"
	"slices"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/shape"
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

// A probe compares one page on one endpoint of the canary. It stays open until the page has
// an outcome. An attempt that shows nothing leaves an earlier loss in place.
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
func (c *confirmation) attempt(ctx context.Context, t *probe) {
	defer func() { t.due = time.Now().Add(c.pauseAfter(t)) }()
	p := t.page
	hasShownFault := t.loss != nil || p.isSuspect
	if p.Crawled && !hasShownFault && c.isPastCrawlTime() {
		c.abandon(t)
		return
	}
	if t.loss == nil && !slices.Contains(c.canary.Endpoints, t.endpoint) {
		t.endpoint = c.canary.Endpoints[0]
	}
	if t.began.IsZero() {
		t.began = time.Now()
		p.InBrowser = p.InBrowser && !c.browsing.startsWithMarkup(p)
	} else {
		c.canary.ForgetBrokenAssets(t.endpoint)
	}
	c.reportProgress()
	sentOrigin := p.SendsOrigin
	canary := c.canary.ViewWithAssets(ctx, t.endpoint, p.Target)
	isBlocked := canary.Unreachable() || canary.RateLimited()
	crawlsCanaryOnly := p.Crawled && !c.options.BothVersions
	sparesStable := crawlsCanaryOnly && (isBlocked || c.screening.suspicionOf(p, canary) == noSuspicion)
	switch {
	case p.Reference == nil && !sparesStable && !c.askStable(ctx, t, canary):
	case p.SendsOrigin != sentOrigin: // the canary must get the same request
	case isBlocked:
		c.block(t, canary)
	case p.Reference == nil:
		c.siteMap.addLinks(p, canary)
		c.match(ctx, t, canary)
		c.drop(t)
	default:
		c.evaluate(ctx, t, canary)
	}
}

// abandon ends the probe of a page that has shown no loss within the crawl's time.
func (c *confirmation) abandon(t *probe) {
	if t.page.outcome == untested && !t.page.matched {
		c.skip(t, noTime)
	} else {
		c.drop(t)
	}
}

func (c *confirmation) reportProgress() {
	if c.options.Progress != nil {
		c.options.Progress(len(c.ledger.pagesWhere(func(p *page) bool { return p.cause != noTime })), len(c.ledger.pages))
	}
}

// pauseAfter returns the time until a probe's next attempt. Local versions that have had their time
// to start need no pause to show that a loss repeats.
func (c *confirmation) pauseAfter(t *probe) time.Duration {
	hasStarted := c.ledger.hasDifference() || c.options.Static
	repeatsLoss := t.loss != nil && t.blocked == 0 && t.attempts <= minAttempts
	if c.isUnpaced() && hasStarted && repeatsLoss {
		return quickPause
	}
	return fetch.RetryPause
}

// evaluate advances a probe with a view of the canary, once the page has a reference.
func (c *confirmation) evaluate(ctx context.Context, t *probe, canary *fetch.View) {
	p := t.page
	if !p.InBrowser && c.browsing.startsWithMarkup(p) {
		c.browsing.openIfDue(ctx, p, canary)
	}
	found, known := c.compare(ctx, t, canary)
	c.siteMap.addLinks(p, canary)
	switch {
	case ctx.Err() != nil, !known:
	case found == rules.NotSent && canary.Shown.Unfinished:
		c.skip(t, notLoaded)
	case found == rules.NotSent:
		c.skip(t, withheld)
	case found != nil && c.explain(ctx, t, found, canary):
		c.drop(t)
	case found != nil:
		c.ledger.announce(p, found.What)
		t.add(found, canary)
		c.pursue(ctx, t, canary)
	case t.limitHidesLoss(canary):
		c.block(t, canary)
	default:
		c.match(ctx, t, canary)
		c.drop(t)
	}
}

// explain reports whether other pages show that a loss is an ordinary change, and then records that.
func (c *confirmation) explain(ctx context.Context, t *probe, found *rules.Loss, canary *fetch.View) bool {
	p := t.page
	isPublicPage := c.explorer.Explores && !p.LoggedIn && p.Reference.Succeeded()
	switch {
	case !isPublicPage, t.loss != nil && t.loss.Symptom == found.Symptom:
		return false
	case isRemoval(p, found):
		c.findings.recordComparison(ctx, p, observation{canary: canary, loss: found})
	case c.explainer.hasOtherID(ctx, p, canary):
		c.ledger.settle(p, observation{canary: canary, isReplaced: true})
	case found.Symptom == classify.Empty.String() && c.explainer.wasSplit(ctx, p, canary):
		p.explanation, p.approved = "has moved most of its text to pages that it links to", canary
		c.match(ctx, t, canary)
	default:
		return false
	}
	return true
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

// compare returns the canary's loss against the page's reference. The result is unknown while
// stable's files may be disturbed, or until the browser has seen the page.
func (c *confirmation) compare(ctx context.Context, t *probe, canary *fetch.View) (found *rules.Loss, known bool) {
	p, stable := t.page, t.page.Reference
	usedLocalAPI := c.explorer.UsesLocalAPI()
	c.browsing.renderReference(ctx, p, canary, t.loss != nil)
	if c.explorer.UsesLocalAPI() != usedLocalAPI { // the canary may now use it too
		return nil, false
	}
	needsCode := c.comparer.loadBaseline(ctx, p, canary)
	if needsCode && stable.Loaded.Unreachable {
		c.askStable(ctx, t, canary)
		return nil, false
	}
	found = c.comparer.loss(ctx, p, canary, &t.shape)
	if found != nil && c.browsing.moveToBrowser(p, canary, found) {
		return nil, false
	}
	// A version that serves its pages will not find a missing file later, unless it is still starting.
	mayBeStarting := !c.options.Unpaced && !p.Crawled
	mayRecover := stable.Loaded.Disturbed && (mayBeStarting || stable.Loaded.Failed)
	return found, found != nil || !needsCode || !mayRecover
}

// hasWaited reports whether both a probe's time to start and the rollout's warm-up are over.
func (c *confirmation) hasWaited(t *probe, patience time.Duration) bool {
	return time.Since(t.began) >= patience && time.Since(c.began) >= c.warmup
}

// block handles an attempt that a rate limit or a failed connection kept from seeing the page.
func (c *confirmation) block(t *probe, canary *fetch.View) {
	t.blocked++
	others := slices.DeleteFunc(slices.Clone(c.canary.Endpoints), func(e string) bool { return e == t.endpoint })
	switch {
	case t.loss != nil:
		if t.blocked >= flakyAttempts {
			c.leaveUnconfirmed(t)
		}
	case !canary.Unreachable():
		if t.blocked >= fetch.BriefRetries {
			c.skip(t, rateLimited)
		}
	case len(others) > 0 && c.hasWaited(t, startTime):
		c.ledger.note("the endpoint %s cannot be reached from the host, and was not tested", t.endpoint)
		c.canary.Endpoints = others
	case c.hasWaited(t, coldStartTime):
		c.unreachable = canary.Err
	}
}
