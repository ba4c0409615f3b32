package variants

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/domain/calls"
	"github.com/dodona-project/dodona/host/internal/domain/verdict"
	"github.com/dodona-project/dodona/host/internal/state/rollouts"
	"github.com/dodona-project/dodona/host/internal/support/text"
	"github.com/dodona-project/dodona/host/internal/support/units"
	"github.com/dodona-project/dodona/host/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/comparison"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// watchBake evaluates the running bake, and saves the history. It returns an alarm, if any, and the
// new record of a rollback.
func (m *Manager) watchBake(tx store.Tx, l *lineup, beganToFail bool, durability store.Durability) (alarm string, rolledBack *statev1.Rollout, err error) {
	b := l.Bake
	switch stable := l.stableVariant(); stable {
	case b.Settings.GetVariant():
	case b.Replaced: // an operator has returned to a variant that is unproven too
		b.Settings.Variant = stable
	default:
		l.Bake = nil
		return "", nil, m.saveHistory(tx, l.service, l.history, true)
	}
	record, err := m.currentEvidence(tx, l, beganToFail)
	canAct, actErr := m.canUseFallback(tx, l)
	fallbackCalls, callsErr := m.lastCalls(tx, l.service, b.Settings.Fallback)
	if err := cmp.Or(err, actErr, callsErr); err != nil {
		return "", nil, err
	}
	fault := verdict.BakeFault(record.Evidence)
	if fault.Detail != "" && canAct {
		if durability != store.Hard {
			return "", nil, rollouts.ErrNeedsDurable
		}
		rolledBack, err = m.returnToFallback(tx, l, fault)
		return "", rolledBack, err
	}
	canTakeTurn := canAct && !l.rollingOut() && !fallbackCalls.PreventsStop(0)
	if err := m.advanceTurn(tx, l, record, canTakeTurn, durability); err != nil {
		return "", nil, err
	}
	b.Unproven = verdict.Unproven(record.Evidence)
	b.Expired = b.Unproven != "" && units.ToMS(tx.Now()) >= b.DeadlineMs
	switch {
	case b.Turn != "":
		b.Unproven = b.Turn + " has failed on it"
	case b.Expired:
		b.Unproven = ""
	}
	if route := (comparison.Bake{BakeEvidence: record.Evidence}).FailingRoute(); route != "" {
		alarm = fmt.Sprintf("%s keeps failing on %s; see dona rollout status %s", route, b.Settings.Variant, l.service)
	}
	return cmp.Or(alarm, fault.Detail), nil, m.saveHistory(tx, l.service, l.history, true)
}

// bakingVariantFails reports whether the standby watch finds too many failures on the baking variant.
func (l *lineup) bakingVariantFails() bool {
	fallback := l.record(l.Bake.GetSettings().GetFallback())
	return fallback.GetFailingSuccessor() != "" && fallback.GetFailingSymptom() == ""
}

// canUseFallback reports whether the host may give the traffic to the fallback by itself.
func (m *Manager) canUseFallback(tx store.ReadTx, l *lineup) (bool, error) {
	if l.usableFallback() == "" || l.unconfirmed() || l.rollout.GetDeferred() != 0 {
		return false, nil
	}
	if m.CheckIdle == nil {
		return true, nil
	}
	err := m.CheckIdle(tx, l.service)
	if refusal.Is(err, refusal.Precondition) { // a deployment is in progress
		return false, nil
	}
	return err == nil, err
}

// stableVariant returns the variant that serves apart from a canary, or "" if there are several.
func (l *lineup) stableVariant() string {
	switch {
	case l.rollingOut():
		return l.rollout.GetSpec().GetStableVariant()
	case len(l.serving) == 1:
		return l.serving[0]
	}
	return ""
}

// currentEvidence loads the calls of the bake, and applies the differences that were accepted since
// the last tick. Evidence that is missing or about another variant starts again.
func (m *Manager) currentEvidence(tx store.Tx, l *lineup, beganToFail bool) (*statev1.BakeCalls, error) {
	settings := l.Bake.Settings
	record, err := calls.LoadBake(tx, l.service)
	own, ownErr := l.accepted(tx, settings.Variant)
	newest, newestErr := rollouts.AcceptedIn(tx, l.rollout)
	if err := cmp.Or(err, ownErr, newestErr); err != nil {
		return nil, err
	}
	if slices.Contains(newest, comparison.Migration) { // the data stays migrated, whatever becomes of that release
		own = append(own, comparison.Migration)
	}
	settings.Accepted = rollouts.Union(settings.Accepted, own)
	switch recorded := record.Evidence.GetSettings(); {
	case recorded.GetVariant() != settings.Variant:
		calls.StartBake(record, settings, l.rollout, m.WallClock())
	case !proto.Equal(recorded, settings):
		calls.UpdateBake(record.Evidence, settings)
	case !beganToFail:
		return record, nil
	}
	if beganToFail {
		comparison.Bake{BakeEvidence: record.Evidence}.ForgetSuccesses()
	}
	return record, calls.SaveBake(tx, l.service, record)
}

// returnToFallback rolls the baking variant back. An automatic rollout that this supersedes may be
// the fix, so it starts again.
func (m *Manager) returnToFallback(tx store.Tx, l *lineup, fault comparison.Fault) (*statev1.Rollout, error) {
	r, err := m.Rollouts.RollBackTo(tx, l.service, l.Bake.Settings.Fallback, "after the promotion, "+fault.Detail, fault.Difference)
	unattended := l.rollingOut() && l.rollout.GetSpec().GetAuto() && !rollouts.PausedByOperator(l.rollout)
	if err == nil && unattended {
		err = m.Queue(tx, l.service, l.rollout.GetSpec().GetCanaryVariant())
	}
	return r, err
}

// advanceTurn gives the fallback the traffic in order to test a route, or ends that test.
func (m *Manager) advanceTurn(tx store.Tx, l *lineup, record *statev1.BakeCalls, allowed bool, durability store.Durability) error {
	b, evidence, now := l.Bake, comparison.Bake{BakeEvidence: record.Evidence}, m.WallClock()
	var reason, route string
	switch {
	case b.Turn != "" && allowed:
		reason = evidence.TurnResult(now)
	case b.Turn != "":
		reason = "the fallback fails or cannot be used, or a rollout has started"
	case allowed:
		fault := evidence.StartTurn(now)
		reason = fault.Detail
		_, route, _ = strings.Cut(fault.Difference, ":")
	}
	if reason == "" {
		return nil
	}
	if durability != store.Hard {
		return rollouts.ErrNeedsDurable
	}
	b.Turn = route
	percent := "100"
	if route == "" {
		percent = "0"
		evidence.EndTurn(now)
	}
	if err := calls.SaveBake(tx, l.service, record); err != nil {
		return err
	}
	return m.Audit.Append(tx, l.service, audit.Entry{Kind: "variant.trial", Actor: m.Actor,
		Detail: map[string]string{"variant": b.Settings.Fallback, "percent": percent, "reason": text.Line(reason)}})
}
