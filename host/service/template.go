package service

import (
	"cmp"
	"errors"
	"slices"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func templateKey(service string) string { return "svc/" + service + "/template" }

// RolloutTemplate returns the settings of the rollouts that dona apply and the host start,
// or nil.
func (p *Plane) RolloutTemplate(tx store.ReadTx, service string) (*donav1.StartRolloutRequest, error) {
	var template donav1.StartRolloutRequest
	if version, err := store.Load(tx, templateKey(service), &template); err != nil || version == 0 {
		return nil, err
	}
	return &template, nil
}

// PutRolloutTemplate replaces the template, or deletes it if it is nil. The caller
// writes the audit entry.
func (p *Plane) PutRolloutTemplate(tx store.Tx, service string, template *donav1.StartRolloutRequest) error {
	if template.GetAuto() {
		if err := records.RejectTCP(tx, service, "automatic rollouts"); err != nil {
			return err
		}
	}
	if err := p.noteRehearsalChange(tx, service, template); err != nil {
		return err
	}
	if err := p.noteBakeChange(tx, service, template); err != nil {
		return err
	}
	if err := p.noteInspectChange(tx, service, template); err != nil {
		return err
	}
	if err := p.noteApprovalChange(tx, service, template); err != nil {
		return err
	}
	if template == nil {
		return tx.Delete(templateKey(service))
	}
	wasAutomatic, err := automatic(tx, service)
	if err != nil {
		return err
	}
	if err := store.Save(tx, templateKey(service), template); err != nil || wasAutomatic || !template.Auto {
		return err
	}
	history, err := p.VariantHistory(tx, service)
	if err != nil {
		return err
	}
	if err := p.addPresentVariants(tx, service, history); err != nil {
		return err
	}
	return p.PutVariantHistory(tx, service, history)
}

// noteApprovalChange republishes the last resort if the next template, which may be nil, adds or
// removes an approval before any traffic.
func (p *Plane) noteApprovalChange(tx store.Tx, service string, next *donav1.StartRolloutRequest) error {
	had, err := approvesBeforeTraffic(tx, service)
	if err != nil || had == records.ApprovesBeforeTraffic(next) {
		return err
	}
	return p.Republish(tx, service)
}

func approvesBeforeTraffic(tx store.ReadTx, service string) (bool, error) {
	var template donav1.StartRolloutRequest
	_, err := stored.LoadDerived(tx, templateKey(service), &template)
	return records.ApprovesBeforeTraffic(&template), err
}

// automatic reports whether a service has automatic rollouts.
func automatic(tx store.ReadTx, service string) (bool, error) {
	var template donav1.StartRolloutRequest
	_, err := stored.LoadDerived(tx, templateKey(service), &template)
	if err != nil || !template.Auto {
		return false, err
	}
	tcp, err := records.IsTCP(tx, service)
	return !tcp, err
}

// registerAutomatic turns on automatic rollouts at an endpoint's request. An endpoint of a release
// gets its traffic from a deployment, which such a rollout would block.
func (p *Plane) registerAutomatic(tx store.Tx, lease *statev1.Lease, beat *donav1.EndpointHeartbeat) error {
	exists, err := p.Exists(tx, lease.Scope)
	if err != nil || exists && beat.ReleaseId != "" {
		return err
	}
	if manual, err := p.routedManually(tx, lease.Scope, nil); err != nil || manual {
		return err
	}
	if !beat.Reconnected {
		if err := p.holdBeforeAutomatic(tx, lease.Scope, beat.Variant); err != nil {
			return err
		}
	}
	return p.makeAutomatic(tx, lease.Scope, cmp.Or(lease.Identity, p.host), "endpoint "+lease.Id+" turned on automatic rollouts", 0)
}

// DefaultToAutomatic turns on automatic rollouts for a controller, unless the service is routed
// manually. The variants of its rolling update do not count as serving together.
func (p *Plane) DefaultToAutomatic(tx store.Tx, service, actor string, updating ...string) error {
	if manual, err := p.routedManually(tx, service, updating); err != nil || manual {
		return err
	}
	return p.makeAutomatic(tx, service, actor, "a controller turned on automatic rollouts", records.DefaultEvidenceWaitSeconds)
}

// routedManually reports whether a service is a TCP service, or has rollout settings, a routing flag,
// or several variants that serve or are meant to.
func (p *Plane) routedManually(tx store.ReadTx, service string, updating []string) (bool, error) {
	if template, err := tx.Get(templateKey(service)); err != nil || template.Exists() {
		return true, err
	}
	if tcp, err := records.IsTCP(tx, service); err != nil || tcp {
		return true, err
	}
	policy, policyErr := policyRecord(tx, service)
	rules, flagsErr := flags.Rules(tx, service)
	weights, _, weightsErr := p.Weights(tx, service)
	serving, err := p.Variants(tx, service)
	if len(weights.Weights) > 0 {
		serving = nil
	}
	for _, w := range weights.Weights {
		if w.Weight+w.BasisPoints > 0 {
			serving = append(serving, w.Variant)
		}
	}
	others := slices.DeleteFunc(slices.Clone(serving), func(variant string) bool { return slices.Contains(updating, variant) })
	several := len(serving) > 1 && len(others) > 0
	err = cmp.Or(err, policyErr, flagsErr, weightsErr)
	if errors.Is(err, store.ErrDamaged) { // that must not keep an endpoint from registering
		return true, nil
	}
	return several || policy.GetHoldDisabled() || slices.ContainsFunc(rules, flagrule.Routes), err
}

// makeAutomatic keeps the rest of the service's policy.
func (p *Plane) makeAutomatic(tx store.Tx, service, actor, reason string, evidenceWaitSeconds uint32) error {
	template := initialTemplate()
	template.Service, template.EvidenceWaitSeconds = service, evidenceWaitSeconds
	changed := []string{"policy", "rollout"}
	exists, existsErr := p.Exists(tx, service)
	policy, err := policyRecord(tx, service)
	if err := cmp.Or(existsErr, err); err != nil {
		return err
	}
	if !exists {
		changed = append(changed, "service")
	}
	policy.Policy.HoldNewVariants = true
	if err := p.PutRolloutTemplate(tx, service, template); err != nil {
		return err
	}
	if err := store.Save(tx, policyKey(service), policy); err != nil {
		return err
	}
	if err := p.touch(tx, service, change{configured: true}); err != nil {
		return err
	}
	if err := p.holdFirstVariant(tx, service); err != nil {
		return err
	}
	return p.audit.Append(tx, service, audit.Entry{Kind: "service.apply", Actor: actor, Detail: map[string]string{
		"changed": audit.Value(changed), "reason": reason,
	}})
}

// initialTemplate returns rollout: {auto: true}.
func initialTemplate() *donav1.StartRolloutRequest {
	template := limits.DefaultTemplate()
	template.Auto = true
	return template
}
