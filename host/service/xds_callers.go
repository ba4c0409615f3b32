package service

import (
	"context"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
)

// RecordXDSCallers adds actors, by service, to the next audit summary as callers that
// report no decisions. It skips services that do not exist or whose chain is corrupt.
func (p *Plane) RecordXDSCallers(ctx context.Context, actors map[string][]string) error {
	const servicesPerTx = 16
	for services := range slices.Chunk(slices.Sorted(maps.Keys(actors)), servicesPerTx) {
		var keys []string
		for _, service := range services {
			keys = append(append(keys, headKey(service)), audit.PendingKeys(service, p.host)...)
		}
		if err := p.store.Update(ctx, store.Hard, func(tx store.Tx) error {
			_, err := tx.GetMany(keys...)
			for i := 0; err == nil && i < len(services); i++ {
				err = corruption.Ignore(p.recordXDSCallers(tx, services[i], actors[services[i]]))
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

func (p *Plane) recordXDSCallers(tx store.Tx, service string, actors []string) error {
	if exists, err := p.Exists(tx, service); err != nil || !exists {
		return err
	}
	pending, err := p.audit.Pending(tx, service, p.host)
	if err != nil {
		return err
	}
	for _, actor := range actors {
		pending.Counts().XDSCaller(actor)
	}
	return pending.Save(tx)
}
