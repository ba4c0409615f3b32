package rules_test

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// backupWith returns a store whose primary is the first of some endpoints.
func backupWith(t *testing.T, ids ...string) store.Store {
	backup := memory(t)
	for _, id := range ids {
		edit(t, backup).register(id, true)
	}
	start(t, backup, t.TempDir()).review()
	later()
	return backup
}

// restored starts a host on a backup, with the copy in dir.
func restored(t *testing.T, backup store.Store, dir string) *host {
	h := start(t, backup, dir)
	must(t, h.node.RecordRestore(t.Context()))
	must(t, h.keeper.Sync(t.Context()))
	return h
}

// reconnect registers an endpoint that was running. Its port may enforce a primary.
func (e *editor) reconnect(id, primary string, epoch uint64) {
	e.Helper()
	beat := &donav1.EndpointHeartbeat{Service: "pay", EndpointId: id, Address: id + ".test:80", Variant: "v1", Tcp: true, Reconnected: true}
	if primary != "" {
		beat.Mtls = true
		beat.AppliedPrimaries = &donav1.PrimaryAssignment{Epoch: epoch, ByRegion: map[string]*donav1.AssignedPrimary{"": {Id: primary}}}
	}
	must(e, e.store.Update(e.Context(), store.Soft, func(tx store.Tx) error {
		return e.plane.Registered(tx, &statev1.Lease{Scope: "pay", Id: id}, nil, beat)
	}))
}

func (e *editor) choose(id string) {
	e.Helper()
	must(e, e.plane.SetPolicy(e.Context(), "admin", &donav1.SetServicePolicyRequest{Service: "pay", Primary: id}, nil, nil))
}

// expectPrimary returns the epoch. An empty ID means that the hosts have lost the primary.
func (e *editor) expectPrimary(id string) uint64 {
	e.Helper()
	rules := e.snapshot().Connection
	if rules.Primary != id || rules.PrimaryLost != (id == "") || rules.PrimaryEpoch == 0 {
		e.Fatalf("callers get %v, want the primary %q", rules, id)
	}
	return rules.PrimaryEpoch
}

func TestRestoreWithoutACopyWithdrawsThePrimary(t *testing.T) {
	backup, dir := backupWith(t, "a", "b"), t.TempDir()
	saved := edit(t, backup).expectPrimary("a")
	h := restored(t, backup, dir)
	h.reconnect("a", "", 0)
	h.reconnect("b", "", 0)
	h.expectPrimary("")
	if got := h.review(); !strings.Contains(got, "dona policy set pay --primary") {
		t.Errorf("the warnings are %q", got)
	}
	h.choose("a")
	if epoch := start(t, backup, t.TempDir()).expectPrimary("a"); epoch <= saved {
		t.Errorf("the choice has the epoch %d, and the backup had %d", epoch, saved)
	}
}

func TestRestoreKeepsASolePrimaryUntilAnotherEndpointReturns(t *testing.T) {
	h := restored(t, backupWith(t, "a"), t.TempDir())
	h.reconnect("a", "", 0)
	h.register("new", true)
	h.expectPrimary("a")
	h.reconnect("b", "", 0)
	h.expectPrimary("")
}

func TestNoFirstPrimaryFollowsARestoreWithoutACopy(t *testing.T) {
	h := restored(t, memory(t), t.TempDir())
	h.register("restarted-replica", true)
	h.expectPrimary("")
}

func TestRestoreWithACopyKeepsThePrimary(t *testing.T) {
	backup, dir := backupWith(t, "a", "b"), t.TempDir()
	start(t, backup, dir).review()
	h := restored(t, backup, dir)
	h.expectPrimary("a")
	if got := h.review(); !strings.Contains(got, "pay has several endpoints (a, b)") {
		t.Errorf("the warnings are %q", got)
	}
	start(t, backup, t.TempDir()).expectPrimary("a") // a new host joins before the release
}

func TestPortsReportALostSwitch(t *testing.T) {
	backup := backupWith(t, "a", "b", "c")
	saved := edit(t, backup).expectPrimary("a")
	edit(t, backup).reconnect("c", "c", saved+5)
	edit(t, backup).expectPrimary("a") // nothing was lost

	h := restored(t, backup, t.TempDir())
	h.reconnect("b", "b", saved+1)
	h.reconnect("a", "a", saved)
	if epoch := h.expectPrimary("b"); epoch != saved+1 {
		t.Errorf("the epoch is %d, want the reported %d", epoch, saved+1)
	}
	later()
	h.choose("a")
	h.reconnect("c", "c", h.expectPrimary("a")+1)
	h.expectPrimary("a")
}

func TestCopyWithAHigherEpochApplies(t *testing.T) {
	backup, live, dir := backupWith(t, "a", "b", "c"), backupWith(t, "a", "b", "c"), t.TempDir()
	saved := edit(t, backup).expectPrimary("a")
	lost := start(t, live, dir)
	lost.choose("c")
	latest := lost.expectPrimary("c")
	later()

	// The store gets an earlier choice at a later time, before the host with the copy returns.
	h := restored(t, backup, t.TempDir())
	h.reconnect("b", "b", saved+1)
	restamp(t, backup)
	if epoch := start(t, backup, dir).expectPrimary("c"); epoch != latest {
		t.Errorf("the epoch is %d, want the copy's %d", epoch, latest)
	}
}

// restamp makes a durable change of the TCP rule that is no choice of a primary.
func restamp(t *testing.T, st store.Store) {
	must(t, start(t, st, t.TempDir()).store.Update(t.Context(), store.Hard, func(tx store.Tx) error {
		var record statev1.Connections
		if _, err := store.Load(tx, "shared/pay/connections", &record); err != nil {
			return err
		}
		record.Tcp.Manual = !record.Tcp.Manual
		return store.Save(tx, "shared/pay/connections", &record)
	}))
}
