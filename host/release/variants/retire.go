package variants

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/lifecycle"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// catchUpTime is how much of a standby time is left, at least, after no host was running. In
// that time callers report again, and the leases of dead endpoints expire.
const catchUpTime = 20 * time.Second

// StandbyClockKey holds the time of the last tick with a running standby timer. It is a
// record of its own so that the history is not rewritten every second.
func StandbyClockKey(service string) string { return "svc/" + service + "/standby" }

// retireDue advances the standby timers, and retires the variants whose time is up. A timer
// stops while its variant is required and while no host is running.
func (m *Manager) retireDue(tx store.Tx, l *lineup, durability store.Durability) error {
	var last timestamppb.Timestamp
	if err := records.LoadOptional(tx, StandbyClockKey(l.service), &last); err != nil {
		return err
	}
	now, running := units.ToMS(tx.Now()), false
	counted := min(now, units.ToMS(last.AsTime().Add(verdict.MaxTick)))
	for _, v := range l.Variants {
		if v.Stage != retiring {
			continue
		}
		var elapsed time.Duration
		if v.RetireMs != 0 {
			elapsed = units.Millis(uint64(max(0, v.StandbyMs-(v.RetireMs-counted))))
		}
		if units.Millis(uint64(now-counted)) > verdict.MaxOutage {
			elapsed = min(elapsed, max(0, units.Millis(uint64(v.StandbyMs))-catchUpTime))
		}
		d, err := m.decide(tx, l, v.Variant, elapsed)
		if err != nil {
			return err
		}
		v.Blocker = text.Line(d.Blocker)
		switch {
		case d.Blocker != "":
			v.StandbyMs, v.RetireMs = d.StandbyLeft.Milliseconds(), 0
		case d.Stage == lifecycle.Retiring:
			v.RetireMs, running = now+d.StandbyLeft.Milliseconds(), true
		case durability != store.Hard:
			return records.ErrNeedsDurable
		default:
			if err := m.retire(tx, l, v); err != nil {
				return err
			}
		}
	}
	if !running {
		return nil
	}
	return store.Save(tx, StandbyClockKey(l.service), timestamppb.New(units.FromMS(now)))
}

func (m *Manager) retire(tx store.Tx, l *lineup, v *statev1.VariantRecord) error {
	v.Stage, v.StandbyMs, v.RetireMs, v.Usual = retired, 0, 0, nil
	endsWatch := l.standbyWeight().GetVariant() == v.Variant
	for _, w := range l.weights.GetWeights() {
		if endsWatch {
			w.VisitorKey = ""
		}
		w.Standby = w.Standby && w.Variant != v.Variant
	}
	if err := m.Service.PutWeights(tx, l.service, l.weights.GetWeights(), l.weights.GetRolloutId()); err != nil {
		return err
	}
	return m.Audit.Append(tx, l.service, audit.Entry{Kind: "variant.retire", Actor: m.Actor,
		Detail: map[string]string{"variant": v.Variant, "reason": v.Reason}})
}
