//go:build faults && linux

package checker

import (
	"slices"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// count is cheaper than listing a large pool.
func (p *pool) count(state string) int {
	p.t.Helper()
	resp, err := p.admin.GetAvailability(p.t.Context(), &controlplanev1.GetAvailabilityRequest{})
	systest.Must(p.t, err)
	return int(resp.Upstreams[0].ByState[state])
}

// 2,000 proxies every 6 s are as many checks per second as 10,000 at the default
// interval. With a tenth of the proxies dead, no check is missed or repeated, further
// failures are detected, and no observation is lost.
func TestCrowd(t *testing.T) {
	systest.Long(t)
	const (
		all, living = 2000, 1800
		interval    = 6 * time.Second
		shortest    = interval - interval/5
		// A missed check shows as two rounds of other proxies' checks between two of one
		// proxy. Counting checks instead of time keeps this valid on a busy machine.
		mostBetween = 2 * living
	)
	crowd, err := proxytest.NewCrowd(78, all)
	systest.Must(t, err)
	t.Cleanup(crowd.Close)
	for i := 0; i < all; i += 10 {
		crowd.Kill(i)
	}
	p := startPool(t, "--check-interval", interval.String(), "--check-timeout", "5s")
	c := p.startChecker("paris", "-max-in-flight", "256", "-log-level", "info")
	p.publish(crowd.Addresses(), "check: {maxInFlight: 128}")
	systest.Until(t, "the living proxies to be available", func() bool { return p.count("AVAILABLE") == living })
	systest.Until(t, "the dead proxies to be unhealthy", func() bool { return p.count("UNHEALTHY") == all/10 })

	from := time.Now()
	var checks [all][]time.Time
	var timeline []time.Time // of all checks
	between := func(a, b time.Time) int {
		i, _ := slices.BinarySearchFunc(timeline, a, time.Time.Compare)
		j, _ := slices.BinarySearchFunc(timeline, b, time.Time.Compare)
		return j - i
	}
	total := func() (n int) {
		for i := range all {
			checks[i] = crowd.Asked(i)
			n += len(checks[i])
		}
		return n
	}
	for range 4 {
		want := total() + living
		systest.Until(t, "a round of checks", func() bool {
			if n := p.count("AVAILABLE"); n != living {
				t.Fatalf("%d proxies are available, although nothing changed", n)
			}
			return total() >= want
		})
	}
	timeline = slices.SortedFunc(slices.Values(slices.Concat(checks[:]...)), time.Time.Compare)
	for i, times := range checks {
		if dead := i%10 == 0; dead != (len(times) == 0) {
			t.Fatalf("proxy %d was checked %d times", i, len(times))
		}
		for n, at := range times {
			next := time.Now()
			if n+1 < len(times) {
				if next = times[n+1]; next.Before(from) {
					continue // other intervals apply until a proxy is available
				}
				if gap := next.Sub(at); gap < shortest-100*time.Millisecond {
					t.Errorf("proxy %d was checked again after %v, want at least %v", i, gap, shortest)
				}
			}
			if others := between(at, next); others > mostBetween {
				t.Errorf("proxy %d was not checked during %d other checks", i, others)
			}
		}
	}

	for i := 1; i < all; i += 10 {
		crowd.Kill(i)
	}
	systest.Until(t, "the killed proxies to be unhealthy", func() bool { return p.count("UNHEALTHY") == all/5 })
	if n := p.count("AVAILABLE"); n != all*8/10 {
		t.Errorf("%d proxies are available", n)
	}
	for _, name := range []string{"observations_refused_total", "observations_lost_total", "tasks_surplus_total"} {
		if value := c.metric(name); value != "0" {
			t.Errorf("%s is %s", name, value)
		}
	}
}
