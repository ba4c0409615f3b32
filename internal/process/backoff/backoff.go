// Package backoff provides retry delays, aligned intervals and a cancelable sleep.
package backoff

import (
	"context"
	"math/rand/v2"
	"time"
)

// Sleep waits for d. It returns ctx.Err() if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// Double returns twice the previous delay, but at least initial and at most limit.
func Double(previous, initial, limit time.Duration) time.Duration {
	return min(max(2*previous, initial), limit)
}

// Exponential returns initial doubled n times, but at most limit. n must not be negative.
func Exponential(initial, limit time.Duration, n int) time.Duration {
	if initial > limit>>n {
		return limit
	}
	return initial << n
}

// Jitter returns a random delay between low and high.
func Jitter(low, high time.Duration) time.Duration {
	return low + time.Duration(rand.Float64()*float64(high-low))
}
