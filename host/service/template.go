package service

import (
	"cmp"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/domain/rolling"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/upstreamtimeout"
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
	if err := p.noteRehearsalChange(tx, service, template); err != nil {
		return err
	}
	if err := p.noteBakeChange(tx, service, template); err != nil {
		return err
	}
	if err := p.noteInspectChange(tx, service, template); err != nil {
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

// automatic reports whether a service has automatic rollouts.
func automatic(tx store.ReadTx, service string) (bool, error) {
	var template donav1.StartRolloutRequest
	_, err := loadDerived(tx, templateKey(service), &template)
	return template.Auto, err
}

// createAutomatic creates a lease's service with automatic rollouts. It leaves an existing
// service unchanged.
func (p *Plane) createAutomatic(tx store.Tx, lease *statev1.Lease) error {
	if exists, err := p.Exists(tx, lease.Scope); err != nil || exists {
		return err
	}
	return p.makeAutomatic(tx, lease.Scope, cmp.Or(lease.Identity, p.host), "endpoint "+lease.Id+" created the service with automatic rollouts", 0)
}

// DefaultToAutomatic turns on automatic rollouts for a service that has nothing but endpoints.
func (p *Plane) DefaultToAutomatic(tx store.Tx, service, actor string) error {
	var head statev1.ServiceHead
	if _, err := store.Load(tx, headKey(service), &head); err != nil || head.Configured {
		return err
	}
	return p.makeAutomatic(tx, service, actor, "a controller turned on automatic rollouts", rolling.DefaultEvidenceWaitSeconds)
}

func (p *Plane) makeAutomatic(tx store.Tx, service, actor, reason string, evidenceWaitSeconds uint32) error {
	template := initialTemplate()
	template.Service, template.EvidenceWaitSeconds = service, evidenceWaitSeconds
	policy := &donav1.ServicePolicy{HoldNewVariants: true, UpstreamTimeoutMs: uint32(upstreamtimeout.Initial.Milliseconds())}
	if err := p.PutRolloutTemplate(tx, service, template); err != nil {
		return err
	}
	if err := store.Save(tx, policyKey(service), &statev1.Policy{Policy: policy}); err != nil {
		return err
	}
	if err := p.touch(tx, service, change{configured: true}); err != nil {
		return err
	}
	return p.audit.Append(tx, service, audit.Entry{Kind: "service.apply", Actor: actor, Detail: map[string]string{
		"changed": audit.Value([]string{"policy", "rollout", "service"}), "reason": reason,
	}})
}

// initialTemplate returns rollout: {auto: true, gate: compare}.
func initialTemplate() *donav1.StartRolloutRequest {
	template := limits.DefaultTemplate()
	template.Auto = true
	return template
}
