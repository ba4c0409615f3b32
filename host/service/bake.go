package service

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/afterpromotion"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// routedWeights returns the weights for a snapshot, which a bake or a barred variant may change, and
// the history that has those.
func (p *Plane) routedWeights(tx store.ReadTx, service string) (*statev1.Weights, *statev1.VariantHistory, error) {
	weights, _, err := p.Weights(tx, service)
	if err != nil || len(weights.Weights) == 0 {
		return weights, nil, err
	}
	var template donav1.StartRolloutRequest
	var history statev1.VariantHistory
	_, templateErr := stored.LoadDerived(tx, templateKey(service), &template)
	_, err = stored.LoadDerived(tx, variantsKey(service), &history)
	if history.Bake != nil || history.BakeRollback != nil || records.BakeSeconds(&template, &history) > 0 {
		records.RouteBake(service, weights, history.Bake)
	}
	var present []string
	var presentErr error
	if slices.ContainsFunc(history.Variants, isBarredIndefinitely) {
		present, presentErr = p.Variants(tx, service)
	}
	records.WithdrawBarred(weights, &history, present)
	return weights, &history, cmp.Or(templateErr, err, presentErr)
}

// isBarredIndefinitely reports whether a variant is barred, and the host will not retire it.
func isBarredIndefinitely(v *statev1.VariantRecord) bool {
	return v.Barred != "" && v.Stage == statev1.VariantRecord_STAGE_UNSPECIFIED
}

// noteBakeChange starts or stops the sampling that a bake requires, for the next template, which may be nil.
func (p *Plane) noteBakeChange(tx store.Tx, service string, next *donav1.StartRolloutRequest) error {
	history, err := p.VariantHistory(tx, service)
	if err != nil {
		return err
	}
	if next.GetBakeSeconds() > 0 && len(history.Synced) > 0 {
		return refusal.Field("rollout.bake", records.NoOldVersion)
	}
	if afterpromotion.Selected(next) && len(history.Synced) > 0 {
		return refusal.Field("rollout.analysis", "after_promotion %s", records.NoOldVersion)
	}
	changed, err := callcounts.EnableBake(tx, service, records.BakeSeconds(next, history) > 0)
	if err != nil || !changed {
		return err
	}
	return p.Republish(tx, service)
}

// registerBake records the bake setting of an endpoint. It is kept apart from the template, so that
// a later version can change it, while a service file still overrides it.
func (p *Plane) registerBake(tx store.Tx, service string, template *donav1.StartRolloutRequest, beat *donav1.EndpointHeartbeat) error {
	if beat.BakeSeconds == nil || template.BakeSeconds != nil {
		return nil
	}
	history, err := p.VariantHistory(tx, service)
	if err != nil {
		return err
	}
	history.RegisteredBakeSeconds = beat.GetBakeSeconds()
	if err := p.PutVariantHistory(tx, service, history); err != nil {
		return err
	}
	return p.noteBakeChange(tx, service, template)
}

// bakeWarnings reports a registered bake setting that the service's template does not allow.
func bakeWarnings(tx store.ReadTx, service string, history *statev1.VariantHistory) ([]string, error) {
	if history.GetRegisteredBakeSeconds() == 0 {
		return nil, nil
	}
	var template donav1.StartRolloutRequest
	_, err := stored.LoadDerived(tx, templateKey(service), &template)
	missing := records.BakeObstacle(&template)
	if err != nil || missing == "" || template.BakeSeconds != nil {
		return nil, err
	}
	return []string{"dona run --bake has no effect, because the service's rollout settings lack " + missing}, nil
}
