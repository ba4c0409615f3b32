package rehearsal

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/backoff"
)

const (
	canaryInterval = 50 * time.Millisecond
	// Stable is serving visitors, so its requests are spread over stableSpread, within these limits.
	minStableInterval = 250 * time.Millisecond
	maxStableInterval = 500 * time.Millisecond
	stableSpread      = time.Minute
	// slowInterval applies once a variant has throttled a request.
	slowInterval = time.Second

	retryPause    = 2 * time.Second
	maxRetryPause = 16 * time.Second
	// costlyLatency is that of a request for which visitors may have to wait.
	costlyLatency = 2 * time.Second
)

// A pacer spaces out the requests to one variant.
type pacer struct {
	interval    time.Duration
	hasVisitors bool
	unpaced     bool
	slowdown    time.Duration // the pause after the variant has throttled a request
	next        time.Time

	mu     *sync.Mutex // shared by both variants, like the following
	latest *time.Time  // the end of a request to either variant, because they may share a limiter
	jitter *rand.Rand  // keeps requests out of step with periodic traffic
}

func newPacers(pages int, unpaced bool) (stable, canary pacer) {
	canary = pacer{interval: canaryInterval, unpaced: unpaced, mu: &sync.Mutex{}, latest: &time.Time{}, jitter: rand.New(rand.NewPCG(1, 1))}
	stable = canary
	stable.hasVisitors = !unpaced
	stable.interval = min(max(stableSpread/time.Duration(max(pages, 1)), minStableInterval), maxStableInterval)
	return stable, canary
}

func (p *pacer) wait(ctx context.Context) {
	p.mu.Lock()
	turn := p.next
	if p.isThrottled() {
		pause := p.slowdown + time.Duration(p.jitter.Int64N(int64(p.slowdown/5)))
		if slower := p.latest.Add(pause); slower.After(turn) {
			turn = slower
		}
		*p.latest = turn // so that concurrent requests take turns
	}
	p.mu.Unlock()
	sleepUntil(ctx, turn)
}

func (p *pacer) isThrottled() bool { return p.slowdown >= time.Millisecond }

// record schedules the next request. Visitors get at least half of a worker's time.
func (p *pacer) record(r *response) {
	pause := time.Duration(r.requests)*p.interval - r.latency
	if p.hasVisitors {
		pause = max(pause, r.latency)
	}
	// Without visitors to protect, the pace recovers, so that one unavailable page does not slow all others.
	if p.unpaced {
		pause = 0
		p.slowdown = p.slowdown * 3 / 4
	}
	*p.latest = time.Now()
	p.next = p.latest.Add(pause)
}

// sleepUntil returns early if ctx ends, which the caller must check.
func sleepUntil(ctx context.Context, t time.Time) {
	if d := time.Until(t); d > 0 {
		_ = backoff.Sleep(ctx, d)
	}
}

// retries backs off from a request that stable has failed.
type retries struct {
	failures int
	due      time.Time
}

// How many failures in a row show that stable does not serve something.
const (
	briefRetries   = 3  // over 6 s
	patientRetries = 6  // over 46 s
	longRetries    = 10 // over 110 s
)

// add counts a costly failure several times, so that it is repeated less often.
func (b *retries) add(r *response) {
	b.failures++
	if r.latency >= costlyLatency {
		b.failures += briefRetries - 1
	}
	b.due = time.Now().Add(backoff.Exponential(retryPause, maxRetryPause, b.failures-1))
}

func (b *retries) isDue() bool { return !time.Now().Before(b.due) }
