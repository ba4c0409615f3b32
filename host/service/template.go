package service

import (
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/store"
)

func templateKey(service string) string { return "svc/" + service + "/template" }

// RolloutTemplate returns the settings of the rollouts that dona apply starts, or nil.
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
	if template == nil {
		return tx.Delete(templateKey(service))
	}
	return store.Save(tx, templateKey(service), template)
}
