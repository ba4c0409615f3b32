package pool_test

import (
	"maps"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/ownership"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func usableByUpstream(s *controlplanev1.WorkerSnapshot) map[string]int {
	counts := map[string]int{}
	for _, p := range s.Proxies {
		if p.Health == controlplanev1.Health_HEALTH_AVAILABLE {
			counts[p.Upstream]++
		}
	}
	return counts
}

func TestFullWorkerServesEveryUpstream(t *testing.T) {
	w := newWorld(t)
	w.p = w.host("h1", func(o *pool.Options) { o.MaxCounters = 8 })
	x := w.join("w1")
	// expect accepts snapshots, which ends the drains that they show, until one is as wanted.
	expect := func(what string, want map[string]int) {
		t.Helper()
		w.allocate()
		x.until(what, func(s *controlplanev1.WorkerSnapshot) bool {
			x.accept(s)
			x.report()
			w.allocate()
			return maps.Equal(usableByUpstream(s), want)
		})
	}
	w.add("dc", 30)
	expect("one upstream fills the worker", map[string]int{"dc": 8})
	w.find(ownership.Unhealthy, w.owned("w1")...)
	x.accept(x.until("the proxies are unhealthy", func(s *controlplanev1.WorkerSnapshot) bool { return len(usableByUpstream(s)) == 0 }))
	expect("unhealthy proxies are replaced", map[string]int{"dc": 8})
	enable := func(enabled bool) {
		_, err := w.p.SetUpstream(w.ctx, operator, &controlplanev1.SetUpstreamEnabledRequest{Upstream: "dc", Enabled: enabled})
		w.must(err)
	}
	enable(false)
	w.add("spare", 30)
	expect("a disabled upstream yields", map[string]int{"spare": 8})
	enable(true)
	expect("each upstream gets half", map[string]int{"dc": 4, "spare": 4})
}

func TestSharedProxiesOfEveryUpstreamReachAFullWorker(t *testing.T) {
	w := newWorld(t)
	w.p = w.host("h1", func(o *pool.Options) { o.MaxCounters = 8 })
	w.publish(strings.ReplaceAll(document, "    protocol:", "    shared: true\n    protocol:"))
	w.add("dc", 30)
	w.add("spare", 3)
	if got, want := usableByUpstream(w.join("w1").held), map[string]int{"dc": 5, "spare": 3}; !maps.Equal(got, want) {
		t.Errorf("the worker has %v, want %v", got, want)
	}
}

func TestRemovedProxiesYieldTheirSlotsOnceUnused(t *testing.T) {
	w := newWorld(t)
	w.p = w.host("h1", func(o *pool.Options) { o.MaxCounters = 8 })
	x := w.join("w1")
	w.add("dc", 30)
	w.allocate()
	x.accept(x.until("the worker is full", func(s *controlplanev1.WorkerSnapshot) bool { return len(s.Proxies) == 8 }))
	removed := w.owned("w1")
	x.uses[removed[0]] = 1
	for _, id := range removed {
		_, err := w.p.UpdateProxy(w.ctx, operator, &controlplanev1.UpdateProxyRequest{ProxyId: id, Action: controlplanev1.UpdateProxyRequest_ACTION_REMOVE})
		w.must(err)
	}
	expect := func(when string, want int) {
		t.Helper()
		x.report()
		w.allocate() // frees the slots
		w.allocate()
		if got := len(w.owned("w1")); got != want {
			t.Errorf("%s, the worker owns %d proxies, want %d", when, got, want)
		}
	}
	expect("before it has seen the removal", 0)
	x.accept(x.until("the proxies are removed", func(s *controlplanev1.WorkerSnapshot) bool { return len(s.Proxies) == 0 }))
	expect("with one request in flight", 7)
	x.uses[removed[0]] = 0
	expect("after that request", 8)
}
