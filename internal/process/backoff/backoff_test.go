package backoff_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

func TestDelaysDoubleWithoutOverflow(t *testing.T) {
	seconds := []time.Duration{1, 2, 4, 8, 16, 30}
	var previous time.Duration
	for n := range 200 {
		want := seconds[min(n, len(seconds)-1)] * time.Second
		previous = backoff.Double(previous, time.Second, 30*time.Second)
		if got := backoff.Exponential(time.Second, 30*time.Second, n); got != want || previous != want {
			t.Fatalf("after %d failures: Exponential = %v, Double = %v, want %v", n, got, previous, want)
		}
	}
}

func TestSleepStopsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := backoff.Sleep(ctx, time.Second); err != nil || time.Since(start) != time.Second {
			t.Errorf("a short sleep returned %v after %v", err, time.Since(start))
		}
		if err := backoff.Sleep(ctx, time.Hour); !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != time.Minute {
			t.Errorf("a long sleep returned %v after %v", err, time.Since(start))
		}
	})
}
