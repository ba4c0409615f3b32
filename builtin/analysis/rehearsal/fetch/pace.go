package fetch

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

const (
	canaryInterval = 50 * time.Millisecond
	// Stable is serving visitors, so its requests are spread over stableSpread, within these limits.
	minStableInterval = 250 * time.Millisecond
	maxStableInterval = 500 * time.Millisecond
	stableSpread      = time.Minute
	// slowInterval applies once a variant has throttled a request.
	slowInterval = time.Second

	RetryPause    = 2 * time.Second
	maxRetryPause = 16 * time.Second
	// CostlyLatency is that of a request for which visitors may have to wait.
	CostlyLatency = 2 * time.Second
)

// A Pacer spaces out the requests to one variant.
type Pacer struct {
	Interval    time.Duration
	hasVisitors bool
	unpaced     bool
	slowdown    time.Duration   // the pause after the variant has throttled a request
	rejected    map[string]bool // the URLs of those requests
	recovered   int             // how many of them have succeeded later
	limitedURL  string          // the first that got status 429
	isLimited   bool            // another one got it too
	next        time.Time

	mu     *sync.Mutex // shared by both variants, like the following
	latest *time.Time  // the end of a request to either variant, because they may share a limiter
	jitter *rand.Rand  // keeps requests out of step with periodic traffic
}

func newPacers(pages int, unpaced bool) (stable, canary Pacer) {
	canary = Pacer{Interval: canaryInterval, unpaced: unpaced, mu: &sync.Mutex{}, latest: &time.Time{}, jitter: rand.New(rand.NewPCG(1, 1))}
	stable = canary
	stable.hasVisitors = !unpaced
	stable.Interval = min(max(stableSpread/time.Duration(max(pages, 1)), minStableInterval), maxStableInterval)
	return stable, canary
}

func (p *Pacer) wait(ctx context.Context) {
	p.mu.Lock()
	turn := p.next
	if p.IsThrottled() {
		pause := p.slowdown + time.Duration(p.jitter.Int64N(int64(p.slowdown/5)))
		if slower := p.latest.Add(pause); slower.After(turn) {
			turn = slower
		}
		*p.latest = turn // so that concurrent requests take turns
	}
	p.mu.Unlock()
	SleepUntil(ctx, turn)
}

// IsThrottled reports whether status 429 or 503 has slowed the requests.
func (p *Pacer) IsThrottled() bool { return p.slowdown >= time.Millisecond }

// record schedules the next request. Visitors get at least half of a worker's time.
func (p *Pacer) record(r *Response) {
	pause := time.Duration(r.requests)*p.Interval - r.Latency
	if p.hasVisitors {
		pause = max(pause, r.Latency)
	}
	if p.unpaced {
		pause = 0
		p.speedUp(r)
	}
	*p.latest = time.Now()
	p.next = p.latest.Add(pause)
}

func (p *Pacer) throttle(r *Response) {
	if p.rejected == nil {
		p.rejected = map[string]bool{}
	}
	name := r.Requested.RequestURI()
	p.slowdown, p.rejected[name] = slowInterval, true
	if r.Status == http.StatusTooManyRequests {
		p.limitedURL = cmp.Or(p.limitedURL, name)
		p.isLimited = p.isLimited || name != p.limitedURL
	}
}

// HasRateLimit reports whether the variant has returned status 429 for more than one URL.
func (p *Pacer) HasRateLimit() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.isLimited
}

// speedUp keeps one unavailable page from slowing all others. If rejected pages work later, the
// cause is a rate limit, and the pace stays low.
func (p *Pacer) speedUp(r *Response) {
	if name := r.Requested.RequestURI(); p.rejected[name] && r.Succeeded() {
		delete(p.rejected, name)
		p.recovered++
	}
	if p.recovered > 1 {
		p.slowdown = slowInterval
	} else {
		p.slowdown = p.slowdown * 3 / 4
	}
}

// SleepUntil returns early if ctx ends, which the caller must check.
func SleepUntil(ctx context.Context, t time.Time) {
	if d := time.Until(t); d > 0 {
		_ = backoff.Sleep(ctx, d)
	}
}

// Retries backs off from a request that stable has failed.
type Retries struct {
	Failures int
	due      time.Time
}

// How many failures in a row show that stable does not serve something.
const (
	BriefRetries   = 3  // over 6 s
	PatientRetries = 6  // over 46 s
	LongRetries    = 10 // over 110 s
)

// Add counts a costly failure several times, so that it is repeated less often.
func (b *Retries) Add(r *Response) {
	b.Failures++
	if r.Latency >= CostlyLatency {
		b.Failures += BriefRetries - 1
	}
	b.due = time.Now().Add(backoff.Exponential(RetryPause, maxRetryPause, b.Failures-1))
}

// IsDue reports whether the pause after the last failure is over.
func (b *Retries) IsDue() bool { return !time.Now().Before(b.due) }
