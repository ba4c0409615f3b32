// Package records has the stored records that the rollout controller shares with the counting
// of calls and the lifecycle of variants.
package records

import (
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// ErrNeedsDurable ends a best-effort transaction that must be repeated as a durable one.
var ErrNeedsDurable = errors.New("rollout: a transition needs a hard transaction")

// Key is the key of a service's newest rollout.
func Key(service string) string { return "svc/" + service + "/rollout" }

// HistoryKey is the key of an earlier rollout.
func HistoryKey(service, id string) string { return "history/" + service + "/" + id }

// Live reports whether a rollout, which may be nil, has started and not ended.
func Live(r *statev1.Rollout) bool {
	state := r.GetState()
	return state >= donav1.RolloutStatus_STATE_PENDING && state <= donav1.RolloutStatus_STATE_PAUSED
}

// Promoted reports whether a rollout, which may be nil, ended with a promotion.
func Promoted(r *statev1.Rollout) bool { return r.GetState() == donav1.RolloutStatus_STATE_PROMOTED }

// PausedByOperator reports whether a rollout is paused, other than for an approval.
func PausedByOperator(r *statev1.Rollout) bool {
	return r.GetState() == donav1.RolloutStatus_STATE_PAUSED && !r.GetAwaitingApproval()
}

// ApprovesBeforeTraffic reports whether a rollout's settings, which may be nil, require an approval
// before the canary gets any request. Only the first step can be at 0%.
func ApprovesBeforeTraffic(spec *donav1.StartRolloutRequest) bool {
	steps := spec.GetSchedule()
	return len(steps) > 0 && steps[0].GetBasisPoints() == 0 && steps[0].GetApproval()
}

// AwaitingVerification returns the rollback or abort that stable has not confirmed yet by
// serving requests: r, the rollout before it, or nil.
func AwaitingVerification(r *statev1.Rollout) *statev1.Rollout {
	switch {
	case r.GetPrevious() != nil:
		return r.GetPrevious()
	case r.GetVerifyAfterUnix() != 0:
		return r
	}
	return nil
}

// LoadOptional reads a record that can be rebuilt. A corrupt one reads as empty, so that it
// cannot block a rollback.
func LoadOptional(tx store.ReadTx, key string, m proto.Message) error {
	_, err := store.Load(tx, key, m)
	if errors.Is(err, store.ErrDamaged) {
		proto.Reset(m)
		return nil
	}
	return err
}

// Inspects returns a service's inspect setting. That of a live rollout takes precedence over the
// template's, and that over the endpoints'. Each argument may be nil.
func Inspects(latest *statev1.Rollout, template *donav1.StartRolloutRequest, history *statev1.VariantHistory) bool {
	switch spec := latest.GetSpec(); {
	case spec != nil && spec.Inspect != nil && Live(latest):
		return spec.GetInspect()
	case template != nil && template.Inspect != nil:
		return template.GetInspect()
	}
	return history.GetRegisteredInspect()
}
