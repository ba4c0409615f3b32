package admission

import (
	"fmt"
	"math"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/host/api/rpcstatus"
)

// rateLimiters keeps a token bucket for each method and actor.
type rateLimiters struct {
	mu      sync.Mutex
	buckets map[bucketKey]*rate.Limiter
}

type bucketKey struct{ method, actor string }

const maxBuckets = 10_000

func newRateLimiters() *rateLimiters { return &rateLimiters{buckets: map[bucketKey]*rate.Limiter{}} }

// take returns 0 if the call is allowed, or else the delay after which to retry.
func (l *rateLimiters) take(method, actor string, rule Rule) time.Duration {
	key := bucketKey{method, actor}
	l.mu.Lock()
	limiter := l.buckets[key]
	if limiter == nil {
		if len(l.buckets) >= maxBuckets {
			clear(l.buckets) // safe, because every actor starts again with a full bucket
		}
		limiter = rate.NewLimiter(rate.Limit(rule.Rate), rule.Burst)
		l.buckets[key] = limiter
	}
	l.mu.Unlock()
	if limiter.Allow() {
		return 0
	}
	return time.Duration(math.Ceil(1000/rule.Rate)) * time.Millisecond
}

func rateLimitError(rule Rule, wait time.Duration) error {
	return rpcstatus.Exhausted(fmt.Sprintf("rate limit exceeded: %g calls per second with a burst of %d", rule.Rate, rule.Burst), "", wait)
}
