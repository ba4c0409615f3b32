package variants

import (
	"cmp"
	"fmt"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// Return describes how the traffic can return to an earlier variant.
type Return struct {
	Done       bool // it has all traffic already
	UndoLatest bool // the latest rollout replaced it, so a rollback of that rollout is enough

	// Otherwise:
	From               string // the variant that loses the traffic
	Supersede          bool   // a rollout is in progress
	Cancelled          string // its canary, unless that is From
	Lift               bool   // the variant is quarantined, but was kept running for this
	MinCapacityPercent *uint32
}

// PlanReturn returns a Precondition error if the traffic cannot return to a variant.
func (m *Manager) PlanReturn(tx store.ReadTx, service, to string) (r Return, err error) {
	l, err := m.loadLineup(tx, service)
	if err != nil {
		return r, err
	}
	v, spec := l.record(to), l.rollout.GetSpec()
	undone, mayUndo := l.releaseAfterRollback()
	r.Lift = mayUndo && undone.wayBack() == to && l.eligible[to] > 0
	hasServed := r.Lift || v.GetOutcome() == promoted
	switch {
	case l.quarantined(to) != nil && !r.Lift:
		return r, precondition("variant", "is %s, which was rolled back and is quarantined: lift the quarantine first (dona rollout lift)", limits.Quote(to))
	case l.servesAlone(to):
		return Return{Done: true}, nil
	case spec.GetStableVariant() == to && (l.rollingOut() || l.promotionStands()):
		return Return{UndoLatest: true}, nil
	case !hasServed && v.GetStage() != retiring && v.GetStage() != retired:
		return r, precondition("variant", "is %s, which is not a standby or retired variant of service %s", limits.Quote(to), service)
	case l.rollingOut() && l.rollout.GetDeferred() != 0:
		r.From = spec.GetCanaryVariant()
	case l.rollingOut():
		r.From = cmp.Or(l.rollout.GetFallbackVariant(), spec.GetStableVariant())
	case len(l.serving) != 1:
		return r, precondition("service", "%s has no single variant with all traffic: use dona rollout weights", service)
	default:
		r.From = l.serving[0]
	}
	r.Supersede = l.rollingOut()
	if r.Supersede && r.From != spec.GetCanaryVariant() {
		r.Cancelled = spec.GetCanaryVariant()
	}
	if l.template != nil {
		r.MinCapacityPercent = l.template.MinCapacityPercent
	}
	if m.CheckIdle != nil {
		err = m.CheckIdle(tx, service)
	}
	return r, err
}

func precondition(field, format string, args ...any) error {
	return &refusal.Error{Kind: refusal.Precondition, Field: field, Text: fmt.Sprintf(format, args...)}
}
