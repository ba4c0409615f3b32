package service

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A new variant is held by weights that do not name it, which clients of every release obey. The host
// sets them only when the second variant arrives, so that a service whose instances are stopped before
// they are replaced never has any. hold_new_variants sets them as soon as the first one serves.

// HoldSetting returns the hold_new_variants of a service, or nil if nothing has set it.
func (p *Plane) HoldSetting(tx store.ReadTx, service string) (*bool, error) {
	record, err := policyRecord(tx, service)
	return holdSetting(record), err
}

// ClearHoldSetting returns hold_new_variants to its default. The caller writes the audit entry.
func (p *Plane) ClearHoldSetting(tx store.Tx, service string) error {
	record, err := policyRecord(tx, service)
	if err != nil {
		return err
	}
	record.Policy.HoldNewVariants, record.HoldDisabled = false, false
	return store.Save(tx, policyKey(service), record)
}

func holdSetting(record *statev1.Policy) *bool {
	hold := record.GetPolicy().GetHoldNewVariants()
	if !hold && !record.GetHoldDisabled() {
		return nil
	}
	return &hold
}

// liveVariants lists the variants with endpoints that are not draining, sorted.
func liveVariants(head *statev1.ServiceHead) (variants []string) {
	for _, c := range head.GetCells() { // sorted by variant
		if c.Live > 0 && !slices.Contains(variants, c.Variant) {
			variants = append(variants, c.Variant)
		}
	}
	return variants
}

// noteCompany marks the variants that are live together. If one of them restarts, it is not new.
func noteCompany(head *statev1.ServiceHead) {
	if len(liveVariants(head)) < 2 {
		return
	}
	for _, c := range head.Cells {
		c.BesideOthers = c.BesideOthers || c.Live > 0
	}
}

// isNew reports whether a variant is neither live, nor was recently live together with another one.
func isNew(head *statev1.ServiceHead, variant string) bool {
	return !slices.ContainsFunc(head.Cells, func(c *statev1.Cell) bool {
		return c.Variant == variant && (c.Live > 0 || c.BesideOthers)
	})
}

// holdArrival keeps the traffic from a variant whose endpoint becomes live. fresh is the result of isNew
// before that.
func (p *Plane) holdArrival(tx store.Tx, service string, head *statev1.ServiceHead, variant string, fresh bool) error {
	var policy statev1.Policy
	var weights statev1.Weights
	_, policyErr := stored.LoadDerived(tx, policyKey(service), &policy)
	switch {
	case policyErr != nil:
		return policyErr
	case policy.GetPolicy().GetHoldNewVariants():
		return p.holdFirstVariant(tx, service)
	case !fresh, policy.HoldDisabled:
		return nil
	}
	_, corrupt, err := stored.LoadOld(tx, weightsKey(service), &weights)
	chosen := len(weights.Weights) > 0 && !weights.Implicit
	if err != nil || corrupt || chosen {
		return err
	}
	earlier, err := p.earlierVariants(tx, head, variant)
	// Implicit weights move on if the variant that they name has gone, and another serves in its place.
	if len(earlier) == 0 && weights.Implicit {
		earlier = []string{variant}
	}
	if err != nil || len(earlier) != 1 {
		return err
	}
	returned := weights.Implicit && weights.Weights[0].Variant == variant
	history, err := p.VariantHistory(tx, service)
	// A controller replaces the old pods regardless, so a hold would only overload the last of them.
	rolling := slices.ContainsFunc(history.Variants, func(v *statev1.VariantRecord) bool { return v.Variant == variant && v.Rolling })
	if err != nil || returned || rolling {
		return err
	}
	noteServed(history, earlier[0])
	if err := p.PutVariantHistory(tx, service, history); err != nil {
		return err
	}
	return p.putImplicitWeights(tx, service, &weights, earlier)
}

// holdBeforeAutomatic settles which variant the first automatic rollout starts from, before the endpoint
// that turns them on is stored.
func (p *Plane) holdBeforeAutomatic(tx store.Tx, service, variant string) error {
	var head statev1.ServiceHead
	if _, err := stored.Load(tx, headKey(service), &head); err != nil {
		return err
	}
	return p.holdArrival(tx, service, &head, variant, isNew(&head, variant))
}

// earlierVariants lists the variants, other than one, that are live or are failing their health checks.
func (p *Plane) earlierVariants(tx store.ReadTx, head *statev1.ServiceHead, except string) ([]string, error) {
	if !slices.ContainsFunc(head.Cells, func(c *statev1.Cell) bool { return c.Variant != except }) {
		return nil, nil
	}
	variants := liveVariants(head)
	endpoints, err := p.endpointStates(tx, head.Service)
	for _, e := range endpoints {
		variant := e.message.Endpoint.Variant
		wasLive := slices.ContainsFunc(head.Cells, func(c *statev1.Cell) bool { return c.Variant == variant })
		restarts := starting(e.message) || lastResortCause(e.message) == donav1.LastResortEndpoint_CAUSE_UNHEALTHY
		if wasLive && restarts && !slices.Contains(variants, variant) {
			variants = append(variants, variant)
		}
	}
	var quarantine statev1.Quarantine
	_, quarantineErr := stored.LoadDerived(tx, quarantineKey(head.Service), &quarantine)
	return slices.DeleteFunc(variants, func(variant string) bool {
		_, quarantined := slices.BinarySearchFunc(quarantine.Variants, variant, byVariant)
		return quarantined || variant == except
	}), cmp.Or(err, quarantineErr)
}

// noteServed records that a variant has had all traffic.
func noteServed(history *statev1.VariantHistory, variant string) {
	addVariant(history, &statev1.VariantRecord{Variant: variant})
	for _, v := range history.Variants {
		if v.Variant == variant {
			v.Outcome = cmp.Or(v.Outcome, donav1.VariantStatus_OUTCOME_PROMOTED)
		}
	}
}

// putImplicitWeights gives all traffic to the one variant in holder, or clears the weights if it is
// empty. Unlike other weights, these do not keep a service from being collected.
func (p *Plane) putImplicitWeights(tx store.Tx, service string, old *statev1.Weights, holder []string) error {
	next := &statev1.Weights{}
	for _, variant := range holder {
		next.Weights, next.Implicit = []*donav1.VariantWeight{{Variant: variant, Weight: 100}}, true
	}
	if equalWeights(old.Weights, next.Weights) {
		return nil
	}
	if err := store.Save(tx, weightsKey(service), next); err != nil {
		return err
	}
	return p.touch(tx, service, change{urgent: true, must: true, bytes: weightBytes(next.Weights) - weightBytes(old.Weights)})
}

// holdFirstVariant gives a service without weights some, if exactly one variant serves.
func (p *Plane) holdFirstVariant(tx store.Tx, service string) error {
	w, _, err := p.Weights(tx, service)
	if err != nil || len(w.Weights) > 0 {
		return err
	}
	variants, err := p.Variants(tx, service)
	if err != nil || len(variants) != 1 {
		return err
	}
	return p.PutWeights(tx, service, []*donav1.VariantWeight{{Variant: variants[0], Weight: 100}}, "")
}

// applyHoldSetting updates the weights after a change of the policy.
func (p *Plane) applyHoldSetting(tx store.Tx, service string, policy *statev1.Policy) error {
	hold := holdSetting(policy)
	if hold == nil {
		return nil
	}
	if tcp, err := records.IsTCP(tx, service); err != nil || tcp {
		return err
	}
	w, _, weightsErr := p.Weights(tx, service)
	variants, err := p.Variants(tx, service)
	switch {
	case weightsErr != nil, err != nil:
		return cmp.Or(weightsErr, err)
	case !*hold && w.Implicit:
		return p.putImplicitWeights(tx, service, w, nil)
	case !*hold:
		return nil
	case len(w.Weights) == 0 && len(variants) > 1:
		return &refusal.Error{Kind: refusal.Precondition, Field: "hold_new_variants", Text: fmt.Sprintf(
			"cannot be enabled while %d variants of %s serve without weights: set weights or start a rollout first", len(variants), service)}
	}
	return p.holdFirstVariant(tx, service)
}
