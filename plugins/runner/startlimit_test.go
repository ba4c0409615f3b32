package runner

import (
	"context"
	"os"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

func TestHandshakeLimitExcludesTheWaitForACPU(t *testing.T) {
	const s = time.Second
	for _, c := range []struct {
		name   string
		limit  time.Duration
		waited func(elapsed time.Duration) time.Duration
		want   time.Duration
		cause  string
	}{
		{"blocked", 10 * s, func(time.Duration) time.Duration { return s / 5 }, 10 * s, "no handshake within 10s"},
		{"slowed, then blocked", 10 * s, func(time.Duration) time.Duration { return 3 * s }, 13 * s,
			"no handshake within 10s, and 3s more because the process waited for a CPU"},
		{"starved", 10 * s, func(elapsed time.Duration) time.Duration { return elapsed * 9 / 10 }, 40 * s,
			"no handshake within 10s, and 30s more because the process waited for a CPU"},
		{"long limit", time.Minute, func(elapsed time.Duration) time.Duration { return elapsed }, time.Minute, "no handshake within 1m0s"},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			ctx, cancel := handshakeContext(t.Context(), c.limit, func() time.Duration { return c.waited(time.Since(began)) })
			defer cancel()
			<-ctx.Done()
			if took, cause := time.Since(began), context.Cause(ctx); took != c.want || cause.Error() != c.cause {
				t.Errorf("%s: got %q after %v, want %q after %v", c.name, cause, took, c.cause, c.want)
			}
		})
	}
}

func TestCPUWaitOfAProcess(t *testing.T) {
	if _, err := os.Stat("/proc/self/schedstat"); err != nil {
		t.Skip("this kernel has no scheduler statistics: " + runtime.GOOS)
	}
	time.Sleep(time.Millisecond) // a thread that wakes up waits briefly, even on an idle machine
	if wait := cpuWait(os.Getpid()); wait <= 0 {
		t.Errorf("this process has waited %v, want more than 0", wait)
	}
	if wait := cpuWait(0); wait != 0 {
		t.Errorf("no process has waited %v, want 0", wait)
	}
}
