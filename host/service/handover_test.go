package service_test

import (
	"slices"
	"testing"

	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// fenced is the heartbeat of a TCP endpoint whose port enforces the given primaries.
func fenced(id string, applied *donav1.PrimaryAssignment) *donav1.EndpointHeartbeat {
	beat := instance(id, "v1", "tcp mtls")
	beat.AppliedPrimaries = applied
	return beat
}

func newFencedWorld(t *testing.T, ids ...string) *world {
	w := newWorld(t)
	for _, id := range ids {
		w.register(fenced(id, &donav1.PrimaryAssignment{}))
	}
	return w
}

func (w *world) lastSwitch() (last *donav1.PrimarySwitch) {
	w.tb.Helper()
	must(w.tb, w.store.View(w.tb.Context(), func(tx store.ReadTx) (err error) {
		last, err = w.plane.Connections.LastSwitch(tx, "web")
		return err
	}))
	return last
}

// expectHandover checks the reasons of the unfenced endpoints, and the ports that wait.
func (w *world) expectHandover(unfenced []string, waiting ...string) {
	w.tb.Helper()
	var got []string
	for _, e := range w.lastSwitch().GetUnfenced() {
		got = append(got, e.Id+": "+e.Reason)
	}
	if roles := w.portRules().TCP; !slices.Equal(got, unfenced) || !slices.Equal(roles.Waiting, waiting) {
		w.tb.Errorf("unfenced: %q, want %q; waiting: %q, want %q", got, unfenced, roles.Waiting, waiting)
	}
}

func TestOnlyTheFormerPrimaryConfirmsItsFence(t *testing.T) {
	w := newFencedWorld(t, "a", "b", "c")
	first := w.portRules().TCP.Primaries
	if w.lastSwitch() != nil || first.Epoch == 0 {
		t.Fatalf("the first primary has the epoch %d and the switch %v", first.Epoch, w.lastSwitch())
	}
	must(t, w.switchTo("b", ""))
	second := w.portRules().TCP.Primaries
	if sent := w.build(nil).Config.Connection.PrimaryEpoch; second.Epoch <= first.Epoch || sent != second.Epoch {
		t.Errorf("the epoch went from %d to %d, and callers get %d", first.Epoch, second.Epoch, sent)
	}
	unconfirmed := []string{"a: its dona has not confirmed the switch"}
	w.heartbeat(fenced("a", first))
	w.heartbeat(fenced("c", second))
	w.expectHandover(unconfirmed, "b")
	must(t, w.switchTo("b", "")) // a repeated command does not make it true
	w.expectHandover(unconfirmed, "b")

	w.heartbeat(fenced("a", second))
	w.expectHandover(nil)
	if pending := w.lastSwitch().PendingPrimaries; !slices.Equal(pending, []string{"b"}) {
		t.Errorf("pending: %q", pending)
	}
	w.register(fenced("b", second))
	if pending := w.lastSwitch().PendingPrimaries; len(pending) > 0 {
		t.Errorf("pending after the confirmation: %q", pending)
	}
}

func TestAFormerPrimaryThatCannotConfirm(t *testing.T) {
	for traits, reason := range map[string]string{
		"tcp":      "a: it does not run with --mtls",
		"tcp mtls": "a: its dona is of an earlier release",
	} {
		w := newWorld(t)
		w.register(instance("a", "v1", traits))
		w.register(fenced("b", &donav1.PrimaryAssignment{}))
		must(t, w.switchTo("b", ""))
		w.expectHandover([]string{reason}, "b")
	}
}

func TestASecondSwitchStillWaitsForTheFirstPrimary(t *testing.T) {
	w := newFencedWorld(t, "a", "b", "c", "d")
	w.end("a")
	must(t, w.switchTo("b", ""))
	w.expectHandover([]string{"a: its dona has stopped or cannot reach the hosts"}, "b")
	must(t, w.switchTo("c", ""))
	w.heartbeat(fenced("b", w.portRules().TCP.Primaries))
	w.expectHandover(nil, "c") // no caller can still use a

	// Its deadline has passed once, so a primary that is gone for good delays no later switch.
	w.heartbeat(fenced("c", w.portRules().TCP.Primaries))
	must(t, w.switchTo("d", ""))
	w.heartbeat(fenced("c", w.portRules().TCP.Primaries))
	w.expectHandover(nil)
}

func TestASwitchThatAnEarlierReleaseHasUndoneIsNotReported(t *testing.T) {
	w := newFencedWorld(t, "a", "b")
	must(t, w.switchTo("b", ""))
	w.update(func(tx store.Tx) error {
		record, err := connections.Load(tx, "web")
		if err != nil {
			return err
		}
		for _, primary := range record.Tcp.Primaries {
			primary.Id = "a"
		}
		return store.Save(tx, connections.Key("web"), record)
	})
	if last := w.lastSwitch(); last != nil {
		t.Errorf("the last switch is %v", last)
	}
}
