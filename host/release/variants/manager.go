// Package variants tracks each variant of a service through its life: waiting for an automatic
// rollout, serving, on standby, and retired or quarantined. It reads the evidence, and acts on
// the decisions of packages lifecycle and verdict. The rollout controller calls it inside its
// own transactions.
package variants

import (
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/release/afterpromotion"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// DefaultStandbySeconds applies to a template with auto and without standby_seconds.
const DefaultStandbySeconds = 600

// Service is the part of the service plane that is always available.
type Service interface {
	LegalEndpoints(tx store.ReadTx, service, variant string) (int, error)
	Weights(tx store.ReadTx, service string) (weights *statev1.Weights, version uint64, err error)
	PutWeights(tx store.Tx, service string, weights []*donav1.VariantWeight, rolloutID string) error
	Quarantined(tx store.ReadTx, service string) (*statev1.Quarantine, error)
}

// Fleet is an optional part of a Service. Without it, crashes, addresses, regions and flags are
// not considered.
type Fleet interface {
	Crashes(tx store.ReadTx, service string) (*statev1.Crashes, error)
	EligibleRegions(tx store.ReadTx, service, variant string) ([]string, error)
	FlagsRoutingTo(tx store.ReadTx, service, variant string) ([]string, error)
	Instances(tx store.ReadTx, service, variant string) ([]*statev1.EndpointState, error)
	Policy(tx store.ReadTx, service string) (*donav1.ServicePolicy, error)
}

// Records is an optional part of a Service. Automatic rollouts and retirement require it.
type Records interface {
	Fleet
	VariantHistory(tx store.ReadTx, service string) (*statev1.VariantHistory, error)
	PutVariantHistory(tx store.Tx, service string, history *statev1.VariantHistory) error
	PendingVariants(tx store.ReadTx) (services []string, err error)
	RolloutTemplate(tx store.ReadTx, service string) (*donav1.StartRolloutRequest, error)
	Variants(tx store.ReadTx, service string) ([]string, error)
}

// Rollouts are the actions of the rollout controller that the lifecycle needs. Each requires a
// durable transaction.
type Rollouts interface {
	// Switch gives all traffic to spec's canary, and records that as a promoted rollout.
	Switch(tx store.Tx, actor string, spec *donav1.StartRolloutRequest, reason string) (id string, err error)
	Supersede(tx store.Tx, actor, service, reason string) error
	Abort(tx store.Tx, actor, service, reason string) error
	Approve(tx store.Tx, actor, service, reason string) error
	Lift(tx store.Tx, actor, service, variant, reason string) error
	Accept(tx store.Tx, actor string, req *donav1.ControlRolloutRequest) error
	// RollBackTo returns the traffic to an earlier variant because of a breach, and returns the
	// record of that rollback. It does nothing if that variant could not take all traffic.
	RollBackTo(tx store.Tx, service, variant string, plan Return, breach Breach) (*statev1.Rollout, error)

	// ResultsAfterPromotion evaluates the newest result of each check.
	ResultsAfterPromotion(tx store.ReadTx, w afterpromotion.Watch) ([]afterpromotion.Result, error)
	CheckAccept(req *donav1.ControlRolloutRequest) error
	StatusOf(tx store.ReadTx, service string, r *statev1.Rollout) (*donav1.RolloutStatus, error)
	// StatusForController is StatusOf with the summary that the controller of a rolling update gets.
	StatusForController(tx store.ReadTx, service string, r *statev1.Rollout) (*donav1.RolloutStatus, error)
}

// Manager has no state of its own. The functions that may be nil are described by the fields of
// rollout.Options with the same names.
type Manager struct {
	Store    store.Store
	Service  Service
	Fleet    Fleet   // nil if Service is not one
	Records  Records // likewise
	Rollouts Rollouts
	Audit    interface {
		Append(tx store.Tx, chain string, e audit.Entry) error
	}
	Actor     string // this host, in audit entries
	Heartbeat time.Duration
	WallClock func() time.Time

	CheckIdle          func(tx store.ReadTx, service string) error
	LastRestore        func(tx store.ReadTx) (cluster.Restore, error)
	Heard              func(tx store.ReadTx, service string, ids []string) ([]string, error)
	UnconfirmedCallers func(tx store.ReadTx, service string) (int, error)
}

// WithTraffic lists the variants that have a share.
func WithTraffic(weights []*donav1.VariantWeight) (variants []string) {
	for _, w := range weights {
		if w.GetWeight()+w.GetBasisPoints() > 0 {
			variants = append(variants, w.GetVariant())
		}
	}
	return variants
}
