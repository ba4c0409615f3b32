package rules_test

import (
	"slices"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
)

func (e *editor) disable(disabled bool) {
	e.Helper()
	req := flagRequest(false)
	req.Rule.Disabled = disabled
	must(e, e.plane.Flags.Set(e.Context(), "admin", req))
}

func (e *editor) quarantine(variant string, on bool) {
	e.Helper()
	must(e, e.store.Update(e.Context(), store.Hard, func(tx store.Tx) error {
		if on {
			return e.plane.Quarantine(tx, "pay", variant, "r1", "errors")
		}
		_, err := e.plane.LiftQuarantine(tx, "pay", variant)
		return err
	}))
}

func TestRestoreEnablesNoFlag(t *testing.T) {
	for name, c := range map[string]struct {
		inBackup bool
		change   func(*editor)
		want     bool
	}{
		"disabled later": {false, func(e *editor) { e.disable(true) }, true},
		"deleted later":  {false, func(e *editor) { e.deleteFlag() }, true},
		"enabled later, perhaps with other rules": {true, func(e *editor) { e.disable(false) }, true},
		"disabled for a while": {false, func(e *editor) {
			e.disable(true)
			e.disable(false)
		}, false},
		"deleted and created again": {false, func(e *editor) {
			e.deleteFlag()
			e.disable(false)
		}, false},
	} {
		dir, backup := t.TempDir(), memory(t)
		edit(t, backup).disable(c.inBackup)
		h := start(t, memory(t), dir)
		h.disable(c.inBackup)
		c.change(h.editor)
		h = start(t, backup, dir)
		if got := h.snapshot().Flags[0].Disabled; got != c.want || h.serverOnly() {
			t.Errorf("%s: disabled is %t, and server-only %t", name, got, h.serverOnly())
		}
	}
}

func TestOldFilesEnableNoFlagInAnAdoptedStore(t *testing.T) {
	dir := t.TempDir()
	h := start(t, memory(t), dir)
	h.disable(true)
	h.review()
	h = start(t, heldStore{memory(t)}, dir)
	if err := h.plane.Flags.Set(rules.FromFiles(t.Context()), "admin", flagRequest(false)); !refusal.Is(err, refusal.Precondition) {
		t.Errorf("a file with an enabled flag: %v", err)
	}
	h.disable(true)
}

func TestQuarantinesAndLiftsAreKept(t *testing.T) {
	dir, backup := t.TempDir(), memory(t)
	edit(t, backup).quarantine("v2", true)
	h := start(t, memory(t), dir)
	h.quarantine("v2", true)
	h.quarantine("v2", false)
	h.quarantine("v3", true)
	for _, recovered := range []store.Store{backup, memory(t)} {
		if got := start(t, recovered, dir).snapshot().QuarantinedVariants; !slices.Equal(got, []string{"v3"}) {
			t.Errorf("the quarantined variants are %q", got)
		}
	}
}

func TestSwitchOutranksTheEpochsOfAClockThatWasAhead(t *testing.T) {
	ahead := uint64(time.Now().AddDate(1, 0, 0).UnixMilli())
	report := func(h *host, epoch uint64) {
		must(t, h.store.Update(t.Context(), store.Soft, func(tx store.Tx) error { return h.plane.Connections.Edit(tx, "pay").NoteEpoch(epoch) }))
	}
	for name, recoverFrom := range map[string]func(*host){
		"a caller reports first": func(h *host) {
			report(h, ahead)
			h.choose("b")
		},
		"a caller reports later": func(h *host) {
			h.choose("b")
			report(h, ahead)
		},
		"a port reports later": func(h *host) {
			h.choose("b")
			h.reconnect("a", "a", ahead)
		},
	} {
		h := restored(t, backupWith(t, "a", "b"), t.TempDir())
		report(h, 1<<62)
		recoverFrom(h)
		if epoch := h.expectPrimary("b"); epoch != ahead+1 {
			t.Errorf("%s: the epoch is %d, and the report had %d", name, epoch, ahead)
		}
	}

	// The stored choice may be the earlier one, unless it follows the loss.
	h := start(t, backupWith(t, "a", "b"), t.TempDir())
	report(h, ahead)
	if epoch := h.expectPrimary("a"); epoch >= ahead {
		t.Errorf("a report has raised the epoch to %d", epoch)
	}
}
