package variants

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/internal/domain/lifecycle"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// WatchStandbys notes which successors are failing, and runs the standby trial. It returns the
// service's alarm, if any, and the rollout's new record if the trial rolled it back.
func (m *Manager) WatchStandbys(tx store.Tx, service string, durability store.Durability) (alarm string, rolledBack *statev1.Rollout, err error) {
	l, err := m.loadLineup(tx, service)
	if err != nil {
		return "", nil, err
	}
	for _, v := range l.Variants {
		if v.Stage == retiring && (v.Outcome == promoted || v.StandbyMs > 0) {
			v.FailingSuccessor, err = m.failingSuccessor(tx, l, v)
		}
		if err != nil {
			return "", nil, err
		}
	}
	alarm = l.alarm()
	if err := m.Records.PutVariantHistory(tx, service, l.VariantHistory); err != nil {
		return alarm, nil, err
	}
	rolledBack, err = m.runTrial(tx, l, durability)
	return alarm, rolledBack, err
}

// failingSuccessor returns the variant that fails in a standby's place, or "".
func (m *Manager) failingSuccessor(tx store.ReadTx, l *lineup, standby *statev1.VariantRecord) (string, error) {
	for _, name := range l.successors(standby.Variant) {
		if l.stage(name) != lifecycle.Serving || l.forcedOut(standby.Variant) {
			continue
		}
		latest, err := m.lastCalls(tx, l.service, name)
		if err != nil || latest.FailsAsSuccessor(standby.FailureLimit, standby.FailingSuccessor == name) {
			return name, err
		}
	}
	return "", nil
}

// alarm describes a failing successor, or a release that waits because of a restore.
func (l *lineup) alarm() (alarm string) {
	for _, v := range slices.Backward(l.Variants) {
		failing := v.Stage == retiring && v.FailingSuccessor != ""
		blockedByRestore := v.Stage == waiting && v.Blocker != "" && v.Blocker == l.restoreBlocker(v)
		switch {
		case failing && l.eligible[v.Variant] == 0:
			alarm = v.FailingSuccessor + " is failing requests, and no standby is running"
		case failing:
			return fmt.Sprintf("%s is failing requests, so %s stays on standby; to return to it, run dona rollout rollback %s --to %[2]s", v.FailingSuccessor, v.Variant, l.service)
		case v.Blocker == lifecycle.AwaitsConfirmation, blockedByRestore:
			return v.Blocker
		}
	}
	return alarm
}
