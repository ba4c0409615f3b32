package hop

import (
	"net/http"
	"sync"
	"time"
)

// yielder closes a pool's idle connections, at growing intervals, while one request waits. At a
// server that takes one connection at a time, they would block a request on any other connection.
type yielder struct {
	policy *reusePolicy
	timer  *time.Timer

	mu    sync.Mutex
	pool  http.RoundTripper // nil once it is stopped
	delay time.Duration
}

// yield starts a yielder, which the caller must stop once.
func (p *reusePolicy) yield(pool http.RoundTripper) *yielder {
	y, reused := p.yielders.Get().(*yielder)
	if !reused {
		y = &yielder{policy: p}
	}
	y.mu.Lock()
	defer y.mu.Unlock()
	y.pool, y.delay = pool, yieldDelay
	if reused {
		y.timer.Reset(yieldDelay)
	} else {
		y.timer = time.AfterFunc(yieldDelay, y.closeIdle)
	}
	return y
}

func (y *yielder) closeIdle() {
	y.mu.Lock()
	pool := y.pool
	if pool != nil {
		y.timer.Reset(y.delay)
		y.delay += y.delay / 4
	}
	y.mu.Unlock()
	closeIdle(pool)
}

func (y *yielder) stop() {
	y.mu.Lock()
	y.pool = nil
	unfired := y.timer.Stop() && y.delay == yieldDelay
	y.mu.Unlock()
	if unfired { // otherwise closeIdle may be about to run
		y.policy.yielders.Put(y)
	}
}
