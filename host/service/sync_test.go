package service_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
)

func pod(id string) *donav1.SyncedEndpoint {
	return &donav1.SyncedEndpoint{Id: id, Address: "127.0.0.1:80", Variant: "v2"}
}

func (w *world) sync(source string, remove []string, put ...*donav1.SyncedEndpoint) (conflicts []string) {
	w.tb.Helper()
	reply, err := w.plane.Sync(w.tb.Context(), &donav1.SyncEndpointsRequest{Source: source, Service: "web", Put: put, Remove: remove})
	if err != nil {
		w.tb.Fatal(err)
	}
	return reply.Conflicts
}

// expectSynced compares the endpoints' weights and the crashes.
func (w *world) expectSynced(want string) {
	w.tb.Helper()
	var got []string
	err := w.store.View(w.tb.Context(), func(tx store.ReadTx) error {
		s, err := w.plane.Build(tx, "web", nil)
		if err != nil {
			return err
		}
		for _, e := range s.Config.Endpoints {
			got = append(got, fmt.Sprint(e.Id, "=", e.LbWeight))
		}
		log, err := w.plane.Crashes(tx, "web")
		for _, c := range log.Crashes {
			got = append(got, "crash:"+c.EndpointId)
		}
		return err
	})
	if err != nil || strings.Join(got, " ") != want {
		w.tb.Fatalf("got %v, %v; want %s", got, err, want)
	}
}

func TestSyncedEndpointsHaveOneOwner(t *testing.T) {
	w := newWorld(t)
	register := func(id string) error {
		return w.store.Update(t.Context(), store.Soft, func(tx store.Tx) error {
			return w.plane.Registered(tx, &statev1.Lease{Scope: "web", Id: id}, nil, &donav1.EndpointHeartbeat{EndpointId: id, Address: "127.0.0.1:81", Variant: "v1"})
		})
	}
	if err := register("vm"); err != nil {
		t.Fatal(err)
	}
	w.sync("east", nil, pod("a"))
	if err := register("a"); !refusal.Is(err, refusal.AlreadyExists) {
		t.Errorf("registering a synced ID: %v", err)
	}
	if conflicts := w.sync("west", nil, pod("a"), pod("b"), pod("vm")); !slices.Equal(conflicts, []string{"a", "vm"}) {
		t.Errorf("conflicts: %v", conflicts)
	}
	w.expectSynced("a=100 b=100 vm=10")
	w.sync("west", []string{"a", "b", "vm", "unknown"})
	w.expectSynced("a=100 vm=10")
}

func TestOnlyAFailedPodCountsAsACrash(t *testing.T) {
	w := newWorld(t)
	a, b := pod("a"), pod("b")
	w.sync("k", nil, a, b, pod("c"))
	if err := w.store.Update(t.Context(), store.Soft, func(tx store.Tx) error {
		return w.plane.PutWeights(tx, "web", []*donav1.VariantWeight{{Variant: "v2", Weight: 100}}, "rollout")
	}); err != nil {
		t.Fatal(err)
	}
	a.Draining, b.Failed = true, true
	for range 2 { // a retry changes nothing
		w.sync("k", []string{"c"}, a, b)
		w.expectSynced("a=0 b=0 crash:b")
	}
	w.sync("k", []string{"a"}, pod("b"))
	w.expectSynced("b=100 crash:b")
}

func TestSilentSourceRaisesAnAlarmWhileItHasEndpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		expectAfter := func(d time.Duration, want int) {
			t.Helper()
			time.Sleep(d)
			if alarms, err := w.plane.SyncAlarms(t.Context()); err != nil || len(alarms) != want {
				t.Fatalf("alarms %q, %v; want %d", alarms, err, want)
			}
		}
		w.sync("k", nil, pod("a"), pod("b"))
		w.sync("k", []string{"a"})
		expectAfter(59*time.Second, 0)
		expectAfter(2*time.Second, 1)
		w.sync("k", []string{"b"})
		expectAfter(2*time.Minute, 0)
	})
}

func TestOneReplicaIsActive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		for i, c := range []struct {
			after           time.Duration
			replica         string
			resign, standby bool
		}{
			{0, "east/a", false, false},
			{14 * time.Second, "east/b", false, true},
			{0, "east/b", true, true},
			{2 * time.Second, "east/b", false, false},
			{0, "east/a", false, true},
			{0, "east/b", true, false},
			{0, "east/a", false, false},
			{0, "west/a", false, false},
			{0, "", false, false},
		} {
			time.Sleep(c.after)
			id := fmt.Sprint("pod", i)
			reply, err := w.plane.Sync(t.Context(), &donav1.SyncEndpointsRequest{
				Source: "k", Service: "web", Put: []*donav1.SyncedEndpoint{pod(id)}, Replica: c.replica, Resign: c.resign,
			})
			if err != nil || reply.Standby != c.standby {
				t.Fatalf("call %d: %v, %v; want standby %t", i, reply, err, c.standby)
			}
		}
		w.expectSynced("pod0=100 pod3=100 pod5=100 pod6=100 pod7=100 pod8=100")
	})
}
