package pool_test

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/internal/spec/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// finishPruning does on a newly started host what Run does after a change.
func (w *world) finishPruning() {
	w.t.Helper()
	w.allocate()
	w.must(w.host("other").PruneDeferred(w.ctx))
}

func TestDeferredRemovalEnds(t *testing.T) {
	for name, c := range map[string]struct {
		event func(x *worker, old, next string)
		want  controlplanev1.ProxyStatus_State
	}{
		"replaced":      {func(x *worker, _, next string) { x.find(ownership.Available, next) }, ownership.Expired},
		"checks failed": {func(x *worker, _, next string) { x.find(ownership.Unhealthy, next) }, ownership.Expired},
		"overdue, although the list changes again": {func(x *worker, _, _ string) {
			x.sync(0, pool.Listed{Port: 3})
			x.lives(30 * time.Second)
		}, ownership.Expired},
		"removed":  {func(x *worker, old, _ string) { x.update(old, controlplanev1.UpdateProxyRequest_ACTION_REMOVE) }, ownership.Expired},
		"disabled": {func(x *worker, old, _ string) { x.update(old, controlplanev1.UpdateProxyRequest_ACTION_DISABLE) }, ownership.Disabled},
		"listed again": {func(x *worker, _, _ string) {
			x.sync(0, pool.Listed{Port: 1})
			x.lives(time.Minute)
		}, ownership.Available},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			old := w.sync(0, pool.Listed{Port: 1})[0]
			w.find(ownership.Available, old)
			x := w.join("w1")
			w.allocate()
			until := w.proxy(old).Proxy.UsableUntil.AsTime()
			next := w.sync(0, pool.Listed{Port: 2})[0]
			x.accept(x.until("that marks the old proxy", func(s *controlplanev1.WorkerSnapshot) bool {
				return has(s, old) && s.Proxies[0].Labels["dodona.unlisted"] == "true"
			}))
			x.lives(30 * time.Second)
			w.finishPruning()
			w.expectState(old, ownership.Available)
			if got := w.proxy(old).Proxy.UsableUntil.AsTime(); !got.Equal(until) {
				t.Errorf("usable until %v, want %v", got, until)
			}
			c.event(x, old, next)
			w.finishPruning()
			w.expectState(old, c.want)
		})
	}
}

func TestRemovalWithoutWorkerIsImmediate(t *testing.T) {
	w := newWorld(t)
	old := w.sync(0, pool.Listed{Port: 1})[0]
	w.find(ownership.Available, old)
	w.sync(0, pool.Listed{Port: 2})
	w.expectState(old, ownership.Expired)
}

func TestEachWorkerAwaitsItsReplacement(t *testing.T) {
	w := newWorld(t)
	w.find(ownership.Available, w.sync(0, pool.Listed{Port: 1}, pool.Listed{Port: 2})...)
	w.join("w1")
	w.join("w2")
	w.allocate()
	for _, id := range w.sync(0, pool.Listed{Port: 3}, pool.Listed{Port: 4}) {
		w.find(ownership.Available, id)
		w.finishPruning()
		if a, b := w.owned("w1"), w.owned("w2"); len(a) != 1 || len(b) != 1 || w.proxy(id).OwnerWorkerId == "" {
			t.Errorf("after %s was admitted, the workers own %q and %q", id, a, b)
		}
	}
}

func TestFullUpstreamIsReplacedWithoutGap(t *testing.T) {
	w := newWorld(t)
	var old, next []pool.Listed
	for i := range uint16(limits.ProxiesPerUpstream) {
		old = append(old, pool.Listed{Port: 1 + i})
		next = append(next, pool.Listed{Protocol: controlplanev1.Proxy_PROTOCOL_HTTP, Host: "198.51.100.2", Port: 1 + i, FromSource: true})
	}
	w.find(ownership.Available, w.sync(0, old...)[:limits.RuntimeCounters]...)
	w.join("w1", func(r *controlplanev1.RegisterWorkerRequest) { r.MaxConnections = 1 << 20 })
	w.allocate()
	for range 2 { // the supplier retries
		_, _, err := w.p.List(w.ctx, "dc", next, 0, nil)
		refusedAs(t, "a second list", err, refusal.Exhausted)
		w.must(w.p.Prune(w.ctx, "dc", next, 0))
		w.finishPruning()
	}
	(&clinic{world: w}).wantStates("during the turnover", census{ownership.Available: 1024, ownership.New: 8500, ownership.Expired: 8976})
}
