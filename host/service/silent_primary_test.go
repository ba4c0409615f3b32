package service_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// monitor runs a LastResortMonitor in a synctest bubble. Setting the result revokes every identity.
func (w *world) monitor() (revoked *atomic.Bool) {
	revoked = new(atomic.Bool)
	monitor := service.NewLastResortMonitor(w.plane, func(string, string, time.Time) bool { return revoked.Load() })
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = monitor.Run(ctx) })
	w.tb.Cleanup(running.Wait)
	w.tb.Cleanup(cancel)
	return revoked
}

func TestWhatEndsTheUseOfASilentPrimary(t *testing.T) {
	endAs := func(reason session.Reason) func(*world) {
		return func(w *world) {
			w.register(instance("m", "v1", "tcp mtls eu"))
			w.update(func(tx store.Tx) error { return w.plane.Ended(tx, w.lease("m"), reason) })
		}
	}
	takeAddress := func(name string) func(*world) {
		return func(w *world) {
			beat, lease := instance("other", "v1", "tcp mtls eu"), w.lease("other")
			beat.Service, beat.Address, lease.Scope = name, "m.test:80", name
			w.update(func(tx store.Tx) error { return w.plane.Registered(tx, lease, nil, beat) })
		}
	}
	for name, c := range map[string]struct {
		change func(*world)
		want   string
	}{
		"nothing":                           {func(*world) {}, "m"},
		"it expires again":                  {endAs(session.Expired), "m"},
		"it deregisters":                    {endAs(session.Goodbye), ""},
		"a host rejects it":                 {endAs(session.Refused), ""},
		"a replica takes its address":       {takeAddress("web"), ""},
		"another service takes its address": {takeAddress("other"), ""},
		"its ID returns in another region":  {func(w *world) { w.register(instance("m", "v1", "tcp mtls us")) }, ""},
		"the replica falls silent too":      {func(w *world) { w.end("a") }, "m"},
		"an operator switches":              {func(w *world) { must(w.tb, w.switchTo("a", "")) }, "a"},
		"its region is forbidden": {func(w *world) {
			must(w.tb, w.setPolicy(&donav1.SetServicePolicyRequest{Residency: &donav1.ResidencyPolicy{AllowedRegions: []string{"us"}}}))
		}, ""},
		"many others fall silent": {func(w *world) {
			for i := range 260 {
				w.register(instance(fmt.Sprint("e", i), "v1", "tcp mtls eu"))
				w.end(fmt.Sprint("e", i))
			}
		}, "m"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.register(instance("m", "v1", "tcp mtls eu"))
			w.register(instance("a", "v1", "tcp mtls eu"))
			w.end("m")
			c.change(w)
			w.expectPrimaries("=" + c.want)
			if spare := w.build(nil).Config.LastResort; spare != nil {
				t.Errorf("callers would stop using the last resort %v", spare)
			}
		})
	}
}

func TestASilentPrimaryStaysInItsBoundary(t *testing.T) {
	w := newWorld(t)
	w.defineRegions("eu=europe us=america")
	w.register(instance("e", "v1", "tcp eu"))
	w.register(instance("u", "v1", "tcp us"))
	w.end("e")
	w.expectPrimaries("eu=e us=u")
}

func TestAPrimaryThatFailsTheHostsProbeKeepsItsCallers(t *testing.T) {
	w := newWorld(t)
	w.register(instance("m", "v1", "tcp"))
	w.register(instance("a", "v1", "tcp"))
	w.act("eject m")
	w.expectPrimaries("=m")

	draining := instance("m", "v1", "tcp")
	draining.Draining = true
	w.heartbeat(draining)
	w.expectPrimaries("=")
}

func TestAnIdleSilentPrimaryStaysUntilItIsRevoked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		revoked := w.monitor()
		w.register(instance("m", "v1", "tcp mtls"))
		w.end("m")
		time.Sleep(26 * time.Hour)
		w.expectPrimaries("=m")
		revoked.Store(true)
		time.Sleep(2 * time.Second)
		w.expectPrimaries("=")
	})
}

func TestOnlyAPlaintextPrimaryIsGivenUpWhenCallersKeepFailing(t *testing.T) {
	for traits, want := range map[string]string{"tcp": "", "tcp mtls": "m"} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			reports := service.NewReports(w.plane, discardCalls{}, time.Now, nil)
			callAfter := func(wait time.Duration, success bool) {
				time.Sleep(wait)
				call := &donav1.CallOutcome{Service: "web", Variant: "v1", EndpointId: "m", Success: success, UnixMs: time.Now().UnixMilli()}
				_, _, err := reports.Take(t.Context(), service.Reporter{}, &donav1.StatsBatch{Calls: []*donav1.CallOutcome{call}})
				must(t, err)
			}
			w.register(instance("m", "v1", traits))
			w.end("m")
			callAfter(time.Second, false) // the database restarts
			callAfter(50*time.Second, false)
			callAfter(5*time.Second, true)
			for range 10 { // it is idle between these
				callAfter(5*time.Minute, false)
			}
			callAfter(25*time.Second, false)
			callAfter(25*time.Second, false)
			w.expectPrimaries("=m")
			callAfter(11*time.Second, false)
			w.expectPrimaries("=" + want)
		})
	}
}

func TestBalancedNodesStayWhileTheHostsReachNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.monitor()
		w.register(instance("a", "v1", "tcp"))
		w.register(instance("b", "v1", "tcp"))
		accept := func(context.Context, string, *structpb.Struct) error { return nil }
		policy := &donav1.SetServicePolicyRequest{Service: "web", Strategy: "round_robin"}
		must(t, w.plane.SetPolicy(service.WithAdmin(t.Context(), true), "admin", policy, accept, accept))
		expect := func(want string) {
			t.Helper()
			if got := reachable(w.build(nil).Config); got != want {
				t.Errorf("callers reach %q, want %q", got, want)
			}
		}
		w.act("eject a")
		expect("b")
		w.end("b")
		time.Sleep(time.Hour)
		expect("a b")
	})
}
