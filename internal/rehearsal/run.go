package rehearsal

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/backoff"
	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// pairInterval limits each variant to 20 pages a second.
	pairInterval = 50 * time.Millisecond
	// slowInterval applies after status 503, which a rate limiter such as nginx's also returns.
	slowInterval = 500 * time.Millisecond
	// The first pass begins no page after firstPassTime, and a later round none after roundTime.
	firstPassTime = 15 * time.Second
	roundTime     = 5 * time.Second
	roundPause    = 2 * time.Second

	// A difference must persist for minAttempts, and until the canary has had time to start. That
	// takes longer if it fails, and not if it responds wrongly.
	minAttempts   = 4
	startTime     = 15 * time.Second
	coldStartTime = 45 * time.Second
)

// A page is one URL, with what the attempts so far have shown.
type page struct {
	*donav1.Page
	url *url.URL

	passed   bool  // the canary has served it as well as stable
	loss     *loss // of the latest attempt; nil unless every attempt had one
	attempts int   // in a row with the symptom of loss
	lostKeys int
	status   int           // of the canary's latest response
	latency  time.Duration // of stable
}

// route is the name under which a difference is accepted.
func (p *page) route() string { return classify.Route("GET", p.url.Path) }

// routeOf names a redirect's target without its IDs and tokens.
func routeOf(u *url.URL) string { return strings.TrimPrefix(classify.Route("GET", u.Path), "GET ") }

// A run is one rehearsal.
type run struct {
	stable, canary *variant
	pages          []*page
	accepted       []string
	warmup         time.Duration
	began          time.Time

	stableProblem string // the first reason why a page could not be compared
	unreachable   error  // of the canary's latest attempt
	untried       int    // pages for which the first pass had no time
}

// pair requests a page from both variants concurrently.
func (r *run) pair(ctx context.Context, p *page, withAssets bool) (stable, canary *view) {
	var both sync.WaitGroup
	both.Go(func() { stable = r.stable.view(ctx, p, withAssets) })
	both.Go(func() { canary = r.canary.view(ctx, p, withAssets) })
	_ = backoff.Sleep(ctx, pairInterval) // the callers check ctx
	both.Wait()
	return stable, canary
}

// attempt compares a page once. A page that stable does not serve every time proves nothing.
func (r *run) attempt(ctx context.Context, p *page) {
	if p.status == http.StatusServiceUnavailable {
		_ = backoff.Sleep(ctx, slowInterval) // the callers check ctx
	}
	stable, canary := r.pair(ctx, p, true)
	p.status = canary.status
	previous := p.loss
	p.loss = nil
	if !stable.succeeded() {
		_, what := failureOf(&stable.response)
		if stable.unreachable() {
			what = "cannot be reached from the host: " + stable.err.Error()
		}
		r.stableProblem = cmp.Or(r.stableProblem, r.describeRequest(p, r.stable)+" "+what)
		return
	}
	p.latency = stable.latency
	r.unreachable = nil
	if canary.unreachable() {
		r.unreachable = canary.err
	}
	p.loss = firstLoss(stable, canary, func(symptom string) bool { return classify.Covers(r.accepted, symptom+":"+p.route()) })
	switch {
	case p.loss == nil:
		p.passed = canary.succeeded()
		p.lostKeys = stable.outline.lostKeys(canary.outline)
	case previous != nil && previous.symptom == p.loss.symptom:
		p.attempts++
	default:
		p.attempts = 1
	}
}

// round attempts pages in order until its time is up, and returns how many it left out.
func (r *run) round(ctx context.Context, pages []*page, limit time.Duration) (untried int) {
	r.stable.assets, r.canary.assets = map[string]assetResult{}, map[string]assetResult{}
	began := time.Now()
	for i, p := range pages {
		if time.Since(began) > limit || ctx.Err() != nil {
			return len(pages) - i
		}
		r.attempt(ctx, p)
	}
	return 0
}

func (r *run) pagesWhere(matches func(*page) bool) []*page {
	return slices.DeleteFunc(slices.Clone(r.pages), func(p *page) bool { return !matches(p) })
}

func isSuspect(p *page) bool { return p.loss != nil }

// findDifferences returns the pages whose loss persists, or none if ctx ends first.
func (r *run) findDifferences(ctx context.Context) []*page {
	r.untried = r.round(ctx, r.pages, firstPassTime)
	for {
		suspects := r.pagesWhere(isSuspect)
		if len(suspects) == 0 || ctx.Err() != nil {
			return nil
		}
		if slices.ContainsFunc(suspects, r.isProven) {
			return r.pagesWhere(func(p *page) bool { return isSuspect(p) && p.attempts >= minAttempts })
		}
		_ = backoff.Sleep(ctx, roundPause) // checked above
		r.round(ctx, suspects, roundTime)
	}
}

func (r *run) isProven(p *page) bool {
	patience := startTime
	if p.loss.symptom == classify.Failure.String() {
		patience = coldStartTime
	}
	return p.attempts >= minAttempts && time.Since(r.began) >= max(patience, r.warmup)
}
