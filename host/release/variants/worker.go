package variants

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A queue worker takes jobs whenever it runs, whatever its weight. So its instances start only when the
// variant would get traffic, and stop when it would lose that.

// IsWorker reports whether a service is a queue worker.
func (m *Manager) IsWorker(tx store.ReadTx, service string) (bool, error) {
	if m.Records == nil {
		return false, nil
	}
	history, err := m.Records.VariantHistory(tx, service)
	return history.GetWorker(), err
}

// describeWorker completes the status of a queue worker's variant.
func (l *lineup) describeWorker(st *donav1.VariantStatus) {
	serving := l.withRequests()
	switch {
	case st.State == donav1.VariantStatus_STATE_SERVING:
		st.Reason = "it is the stable version"
	case st.State == donav1.VariantStatus_STATE_QUARANTINED:
		st.Hold = true
	case l.rollingOut() && st.Variant == l.rollout.GetSpec().GetStableVariant():
		st.Reason = "it runs until the canary is promoted"
	case st.Outcome == promoted: // it is still required, unless Stop is set
	case l.unconfirmed(): // after a restore, any variant may be the current one
	default:
		st.Hold = len(serving) > 0 && !slices.Contains(serving, st.Variant)
	}
}

// isRejectedWorker reports whether a queue worker's variant was rolled back or aborted.
func (l *lineup) isRejectedWorker(variant string) bool {
	return l.Worker && (l.quarantined(variant) != nil || l.record(variant).GetOutcome() == aborted)
}

// newCanaryError returns the most frequent uncaught error that only a rollout's canary has printed, or nil.
func newCanaryError(tx store.ReadTx, service string, r *statev1.Rollout) (*donav1.UncaughtError, error) {
	printed, printedErr := records.LoadAppErrors(tx, service)
	accepted, err := records.AcceptedIn(tx, r)
	found := printed.New(r.Spec.GetCanaryVariant(), []string{r.Spec.GetStableVariant()}, accepted)
	if err := cmp.Or(printedErr, err); err != nil || len(found) == 0 {
		return nil, err
	}
	return found[0].Error, nil
}
