package service

import (
	"context"
	"slices"

	"github.com/dodona-project/dodona/host/residency/exposure"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Exposures maintains the record of applications that can be reached around mTLS. Several hosts may
// call its methods at the same time.
type Exposures struct{ plane *Plane }

// NewExposures returns the exposures of a plane's endpoints.
func NewExposures(p *Plane) Exposures { return Exposures{p} }

// Audit writes ended exposures to the audit log.
func (x Exposures) Audit(ctx context.Context) error {
	return x.plane.store.Update(ctx, store.Soft, func(tx store.Tx) error { return exposure.Audit(tx, x.plane.audit, x.plane.host) })
}

// EndOrphans ends the exposures whose endpoints have gone unnoticed, as when their records were corrupt.
func (x Exposures) EndOrphans(ctx context.Context) error {
	const perTx = 64
	var open []exposure.Exposure
	if err := x.plane.store.View(ctx, func(tx store.ReadTx) (err error) {
		open, err = exposure.Open(tx)
		return err
	}); err != nil {
		return err
	}
	for batch := range slices.Chunk(open, perTx) {
		if err := x.plane.store.Update(ctx, store.Soft, func(tx store.Tx) error { return endOrphans(tx, batch) }); err != nil {
			return err
		}
	}
	return nil
}

func endOrphans(tx store.Tx, open []exposure.Exposure) error {
	keys := make([]string, len(open))
	for i, x := range open {
		keys[i] = endpointKey(x.Service, x.EndpointID)
	}
	if _, err := tx.GetMany(keys...); err != nil { // in one round trip
		return err
	}
	for i, x := range open {
		var state statev1.EndpointState
		_, damaged, err := stored.LoadOld(tx, keys[i], &state)
		if err != nil {
			return err
		}
		if damaged || exposure.Of(x.Service, &state) == x {
			continue
		}
		if err := exposure.Replace(tx, x, exposure.Exposure{}); err != nil {
			return err
		}
	}
	return nil
}
