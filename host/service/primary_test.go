package service_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// defineRegions replaces the regions with those in a list such as "eu=europe lab=".
func (w *world) defineRegions(list string) {
	w.tb.Helper()
	state := &statev1.Regions{ChangedMs: 1}
	for entry := range strings.FieldsSeq(list) {
		name, boundary, _ := strings.Cut(entry, "=")
		state.Regions = append(state.Regions, &statev1.RegionState{Region: &donav1.Region{Name: name, Boundary: boundary}})
	}
	w.update(func(tx store.Tx) error { return store.Save(tx, regions.Key, state) })
	must(w.tb, w.plane.PlaceEndpoints(w.tb.Context()))
}

// expectPrimaries checks what callers can reach, by a list such as "eu=a us=". A region may be empty.
func (w *world) expectPrimaries(list string) {
	w.tb.Helper()
	s := w.build(nil)
	for entry := range strings.FieldsSeq(list) {
		region, want, _ := strings.Cut(entry, "=")
		c := s.ForCaller(region, netip.Addr{}).Config
		got := reachable(c)
		misnamed := got != "" && c.Connection.GetPrimary() != got
		if got != want || misnamed || !c.Connection.GetTcp() {
			w.tb.Errorf("callers in %q reach %q with %v, want %q", region, got, c.Connection, want)
		}
	}
}

func (w *world) switchTo(id, callerRegion string) error {
	return w.setPolicy(&donav1.SetServicePolicyRequest{Primary: id, PrimaryFor: callerRegion})
}

func (w *world) tryRegister(b *donav1.EndpointHeartbeat, previous *statev1.Lease) error {
	return w.store.Update(w.tb.Context(), store.Soft, func(tx store.Tx) error { return w.plane.Registered(tx, w.lease(b.EndpointId), previous, b) })
}

func TestPrimaryNeverFailsOver(t *testing.T) {
	w, advance := newWorldWithClock(t)
	w.register(instance("starting-1", "v1", "tcp starting"))
	w.register(instance("m", "v1", "tcp auto"))
	w.end("starting-1")
	w.register(instance("a", "v2", "tcp auto"))
	w.expectPrimaries("=m")
	status := w.connectionStatus()
	if len(status.Config.Endpoints) != 2 || !slices.Equal(status.Connections.WaitingEndpoints, []string{"a"}) || len(status.Warnings) > 0 {
		t.Errorf("the status is %v", status)
	}
	draining := instance("m", "v1", "tcp")
	draining.Draining = true
	for name, fail := range map[string]func(){
		"crashes":                   func() { w.heartbeat(instance("m", "v1", "tcp crashed")) },
		"drains":                    func() { w.heartbeat(draining) },
		"leaves":                    func() { w.act("leave m") },
		"returns in another region": func() { w.register(instance("m", "v1", "tcp us")) },
	} {
		fail()
		if c := w.build(nil).Config; reachable(c) != "" || c.Connection.Primary != "m" {
			t.Errorf("when the primary %s, callers get %v", name, c)
		}
		w.expectPrimaryState(donav1.Primary_STATE_DOWN, "the primary m is down")
		w.end("m")
		w.register(instance("m", "v1", "tcp"))
		w.expectPrimaries("=m")
	}

	w.act("leave m")
	w.end("a")
	advance(72 * time.Hour)
	_, err := w.plane.Collect(t.Context())
	must(t, err)
	w.register(instance("a", "v2", "tcp"))
	w.expectPrimaries("=")
	expectRefusal(t, w.switchTo("m", ""), refusal.Precondition, "not a registered endpoint")
	must(t, w.switchTo("a", ""))
	w.register(instance("m", "v1", "tcp"))
	w.expectPrimaries("=a")
}

func TestNoPrimaryIsGuessedAfterTheStoreIsLost(t *testing.T) {
	w := newWorld(t)
	w.register(instance("replica", "v1", "tcp reconnected"))
	w.expectPrimaries("=")
	w.register(instance("main", "v1", "tcp reconnected"))
	w.expectPrimaries("=")
	w.expectWarning("the hosts do not know which endpoint has served them; choose one with dona policy set web --primary ENDPOINT")
	must(t, w.switchTo("main", ""))
	w.expectPrimaries("=main")
}

func TestEachBoundaryHasItsOwnPrimary(t *testing.T) {
	w := newWorld(t)
	w.defineRegions("eu=europe eu2=europe lab= us=america")
	w.register(instance("e1", "v1", "tcp eu"))
	w.expectPrimaries("eu=e1 eu2=e1 lab= us= =")
	w.register(instance("u1", "v1", "tcp us"))
	w.register(instance("u2", "v1", "tcp us"))
	w.register(instance("e2", "v1", "tcp eu2"))
	w.expectPrimaries("eu=e1 eu2=e1 lab= us=u1")

	must(t, w.switchTo("u2", ""))
	w.expectPrimaries("eu=e1 lab= us=u2")
	must(t, w.switchTo("e2", ""))
	w.expectPrimaries("eu=e2 eu2=e2 lab= us=u2")
	expectRefusal(t, w.switchTo("u2", "lab"), refusal.Precondition, "dona region set lab --boundary lab")
	expectRefusal(t, w.switchTo("u2", "eu"), refusal.Precondition, "a boundary or the residency policy")
	expectRefusal(t, w.switchTo("u2", "typo"), refusal.Invalid, "not a defined region")
}

func TestChangedRulesMoveNoCallerToAnotherDatabase(t *testing.T) {
	const both = "eu=europe us=america"
	twoDatabases := func(t *testing.T, regions string) *world {
		w := newWorld(t)
		w.defineRegions(regions)
		w.register(instance("e", "v1", "tcp eu"))
		w.register(instance("u", "v1", "tcp us"))
		return w
	}
	t.Run("a boundary is added", func(t *testing.T) {
		w := twoDatabases(t, "")
		w.expectPrimaries("eu=e us=e")
		w.defineRegions(both)
		w.expectPrimaries("eu=e us=")
		w.expectWarning("callers in boundary america get no connection, because a boundary or the residency policy keeps them from their primary e")
		must(t, w.switchTo("u", ""))
		w.expectPrimaries("eu=e us=u")
	})
	t.Run("the boundaries are removed", func(t *testing.T) {
		w := twoDatabases(t, both)
		w.defineRegions("eu= us=")
		w.expectPrimaries("eu= us= =")
		w.expectWarning("they have used different primaries (e, u)")
		w.defineRegions(both)
		w.expectPrimaries("eu=e us=u")
	})
	t.Run("an exception is granted", func(t *testing.T) {
		w := twoDatabases(t, both)
		must(t, w.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(true)}))
		w.expectPrimaries("eu= us=")
		must(t, w.switchTo("u", ""))
		w.expectPrimaries("eu=u us=u")
		must(t, w.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(false)}))
		w.expectPrimaries("eu= us=u")
	})
	t.Run("a new region changes its boundary", func(t *testing.T) {
		w := twoDatabases(t, both)
		w.defineRegions(both + " uk=europe")
		w.expectPrimaries("uk=e")
		w.defineRegions(both + " uk=america")
		w.expectPrimaries("eu=e uk=")
	})
	t.Run("a region outside both is defined", func(t *testing.T) {
		w := twoDatabases(t, both)
		w.defineRegions(both + " lab=")
		w.expectPrimaries("eu=e us=u lab=")
		w.expectWarning("add their region to the boundary whose primary they should use")
	})
	t.Run("a residency policy excludes the primary", func(t *testing.T) {
		w := twoDatabases(t, "")
		must(t, w.setPolicy(&donav1.SetServicePolicyRequest{Residency: &donav1.ResidencyPolicy{AllowedRegions: []string{"us"}}}))
		w.expectPrimaries("=")
		must(t, w.setPolicy(&donav1.SetServicePolicyRequest{ClearResidency: true}))
		w.expectPrimaries("=e")
	})
}

func TestTCPAndHTTPEndpointsDoNotMix(t *testing.T) {
	w := newWorld(t)
	w.register(instance("typo", "v1", "tcp crashed"))
	w.end("typo") // it never served, so the name is still free
	w.register(instance("a", "v1", "auto"))
	w.register(instance("b", "v1", ""))
	expectRefusal(t, w.tryRegister(instance("a", "v1", "tcp"), nil), refusal.Invalid, "has endpoints without it (b)")
	expectRefusal(t, w.switchTo("a", ""), refusal.Precondition, "not registered with --tcp")
	w.end("b")
	w.register(instance("a", "v1", "tcp"))
	w.expectPrimaries("=a")
	if c := w.build(nil).Config; len(c.Weights) > 0 {
		t.Errorf("the earlier weights still apply: %v", c.Weights)
	}
	expectRefusal(t, w.tryRegister(instance("b", "v1", ""), nil), refusal.Invalid, "web is a TCP service")
}

func TestConversionDoesNotPromoteAHeldVariant(t *testing.T) {
	w := newWorld(t)
	w.register(instance("a", "v1", "auto"))
	w.end("a")
	w.register(instance("b", "v2", "tcp"))
	w.expectPrimaries("=")
}

func TestSecondDatabaseCannotTakeThePrimarysID(t *testing.T) {
	w := newWorld(t)
	first, second := instance("a", "v1", "tcp"), instance("a", "v1", "tcp")
	first.InstanceId, second.InstanceId, second.Address = 1, 2, "other.test:80"
	w.register(first)
	expectRefusal(t, w.tryRegister(second, &statev1.Lease{}), refusal.Invalid, "in use by a running endpoint")
	w.end("a")
	w.register(second) // a restart on another port
	w.expectPrimaries("=a")
}

func TestCorruptRuleBalancesNoDatabase(t *testing.T) {
	w := newWorld(t)
	w.register(instance("a", "v1", "tcp"))
	w.update(func(tx store.Tx) error { return tx.Put("shared/web/connections", []byte{0xff}) })
	w.register(instance("b", "v1", "tcp"))
	must(t, w.allowPlaintext(true)) // which replaces the record
	w.expectPrimaries("=")
	must(t, w.switchTo("a", ""))
	w.expectPrimaries("=a")
}
