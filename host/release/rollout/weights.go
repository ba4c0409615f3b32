package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/variants"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// split is the weights of a state: the canary first, so that its growing share
// only adds units.
func split(s State) []*donav1.VariantWeight {
	share := s.trafficShare()
	weights := weightsOf([]*donav1.VariantShare{
		{Variant: s.Plan.Canary, BasisPoints: share}, {Variant: s.Plan.Stable, BasisPoints: units.FullShare - share},
	}, 1)
	weights[0].Standby = share == 0 && s.Phase.Live() && !s.gated()
	weights[0].UnderAnalysis = s.Phase.Live() && s.deferred == 0
	if weights[0].UnderAnalysis {
		weights[0].Routes = s.Plan.spec.GetRoutes()
	}
	compares := s.Plan.resolved.Gate == verdict.Compare
	if compares && weights[0].UnderAnalysis {
		weights[0].SampleKey = s.cohortKey()
	}
	watched := s.Phase == Promoted && (s.Plan.spec.GetAuto() || s.Plan.spec.GetStandbySeconds() > 0)
	if compares && (weights[0].UnderAnalysis || watched) {
		weights[0].VisitorKey = s.ID
	}
	weights[1].Standby = share == units.FullShare
	if s.Plan.spec.GetReshuffle() || s.draw.GetNumber() > 0 {
		weights[0].Salt = s.cohortKey()
	}
	if s.lastResort != "" && s.Phase.Live() {
		weights = append(weights, &donav1.VariantWeight{Variant: s.lastResort, Standby: true})
	}
	return weights
}

// cohortKey identifies the current draw of cohorts.
func (s State) cohortKey() string {
	if n := s.draw.GetNumber(); n > 0 {
		return s.ID + "-" + strconv.Itoa(int(n))
	}
	return s.ID
}

// weightsOf converts exact shares to weights. Clients that know only whole
// percents get each share rounded down, and shares[rest] receives the remainder.
func weightsOf(shares []*donav1.VariantShare, rest int) (weights []*donav1.VariantWeight) {
	remainder := uint32(100)
	for _, s := range shares {
		weights = append(weights, &donav1.VariantWeight{Variant: s.GetVariant(), Weight: s.GetBasisPoints() / units.PerPercent})
		remainder -= s.GetBasisPoints() / units.PerPercent
	}
	if remainder > 0 && len(shares) > 0 {
		weights[rest].Weight += remainder
		for i, s := range shares {
			weights[i].BasisPoints = s.GetBasisPoints()
		}
	}
	return weights
}

func precondition(field, format string, args ...any) error {
	return &refusal.Error{Kind: refusal.Precondition, Field: field, Text: fmt.Sprintf(format, args...)}
}

// SetWeights sets or clears a service's traffic split. It is rejected during a
// rollout, except one whose rollback or abort is deferred, which it supersedes.
// allow checks the caller's own preconditions in the same transaction.
func (c *Controller) SetWeights(ctx context.Context, actor string, req *donav1.SetWeightsRequest, allow func(store.ReadTx) error) error {
	if err := checkWeights(req); err != nil {
		return err
	}
	service, shares := req.GetService(), req.GetShares()
	var replaced *statev1.Rollout
	ctx = store.WithPriority(ctx, store.Critical) // without a rollout, this is the way back
	set := func(tx store.Tx) (err error) {
		replaced, err = c.setWeights(tx, actor, req, allow)
		return err
	}
	err := c.o.Store.Update(ctx, store.Hard, set)
	if rejection := err; errors.Is(err, replication.ErrTooFew) {
		err = c.o.Store.Update(replication.Optional(ctx), store.Hard, func(tx store.Tx) error {
			if served, err := c.variants.HaveServed(tx, service, shares); err != nil || !served {
				return cmp.Or(err, rejection)
			}
			return set(tx)
		})
	}
	if err == nil && replaced != nil {
		c.took(service, Replaced, replaced)
	}
	return err
}

// setWeights is SetWeights inside tx. It returns the rollout that it has superseded, or nil.
func (c *Controller) setWeights(tx store.Tx, actor string, req *donav1.SetWeightsRequest, allow func(store.ReadTx) error) (*statev1.Rollout, error) {
	service, shares := req.GetService(), req.GetShares()
	var listed []string
	largest := 0
	for i, s := range shares {
		listed = append(listed, s.GetVariant()+"="+units.Percent(s.GetBasisPoints()))
		if s.GetBasisPoints() > shares[largest].GetBasisPoints() {
			largest = i
		}
	}
	if err := c.mustExist(tx, service); err != nil {
		return nil, err
	}
	if err := mustBeNewest(tx, service, req.GetRolloutId()); err != nil {
		return nil, err
	}
	replaced, err := c.supersedeDeferred(tx, actor, service)
	if err != nil {
		return nil, err
	}
	if err := allow(tx); err != nil {
		return nil, err
	}
	if err := c.canServe(tx, service, shares); err != nil {
		return nil, err
	}
	if err := c.putWeights(tx, service, weightsOf(shares, largest)); err != nil {
		return nil, err
	}
	if err := c.variants.Serve(tx, service, variants.WithTraffic(weightsOf(shares, largest))); err != nil {
		return nil, err
	}
	return replaced, c.o.Audit.Append(tx, service, audit.Entry{Kind: "weights.set", Actor: actor,
		Detail: map[string]string{"weights": audit.Value(listed), "reason": req.GetReason()}})
}

func (c *Controller) supersedeDeferred(tx store.Tx, actor, service string) (*statev1.Rollout, error) {
	s, err := c.scene(tx, service)
	if err != nil || s == nil || !s.state.Phase.Live() {
		return nil, err
	}
	if s.state.deferred == 0 {
		return nil, precondition("service", "%s has rollout %s in progress: abort it before setting weights", service, s.state.ID)
	}
	s.evidence.Op, s.evidence.OpReason = Supersede, "an operator set the weights directly"
	ended, err := c.commit(tx, service, s, Step(s.state, s.evidence, s.now), actor)
	if err != nil || ended.Promotion == nil {
		return ended, err
	}
	return ended, store.Save(tx, records.Key(service), withPromotion(ended))
}

// canServe rejects a share for a variant that is quarantined or has no endpoint.
func (c *Controller) canServe(tx store.ReadTx, service string, shares []*donav1.VariantShare) error {
	for i, s := range shares {
		if s.GetBasisPoints() == 0 {
			continue
		}
		field := fmt.Sprintf("shares[%d].variant", i)
		if quarantined, err := c.isQuarantined(tx, service, s.GetVariant()); err != nil {
			return err
		} else if quarantined {
			return precondition(field, "%s is quarantined: lift the quarantine first", limits.Quote(s.GetVariant()))
		}
		if n, err := c.o.Service.LegalEndpoints(tx, service, s.GetVariant()); err != nil {
			return err
		} else if n == 0 {
			return precondition(field, "%s has no eligible endpoint", limits.Quote(s.GetVariant()))
		}
	}
	return nil
}

func (c *Controller) isQuarantined(tx store.ReadTx, service, variant string) (bool, error) {
	q, err := c.o.Service.Quarantined(tx, service)
	return slices.ContainsFunc(q.GetVariants(), func(v *statev1.QuarantinedVariant) bool { return v.GetVariant() == variant }), err
}
