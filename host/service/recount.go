package service

import (
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
)

// recount makes a head's numbers from the records that they are about: what a damaged
// one was counted as is not known any more.
func (p *Plane) recount(tx store.ReadTx, service string, head *statev1.ServiceHead) error {
	head.Endpoints, head.Flags, head.Cells = 0, 0, nil
	bytes := 0
	endpoints, err := tx.Scan(endpointIndex(service), 0, 0, 0)
	if err != nil {
		return err
	}
	for _, e := range endpoints {
		var ep statev1.EndpointState
		version, damaged, err := stored.LoadOld(tx, endpointKey(service, e.Member), &ep)
		if err != nil {
			return err
		}
		if version == 0 {
			continue
		}
		head.Endpoints++
		if damaged {
			continue
		}
		bytes += endpointBytes(ep.Endpoint)
		at := cell(head, ep.Endpoint.Variant, ep.Endpoint.Region) // reports are of those that drain, too
		if stored.Live(&ep) {
			at.Live++
		}
	}
	entries, err := tx.Scan(flags.Index(service), 0, 0, 0)
	if err != nil {
		return err
	}
	for _, f := range entries {
		var flag statev1.FlagState
		version, damaged, err := stored.LoadOld(tx, flags.Key(service, f.Member), &flag)
		if err != nil {
			return err
		}
		if version == 0 {
			continue
		}
		head.Flags++
		if !damaged {
			bytes += flagBytes(flag.Rule)
		}
	}
	var rest donav1.ConfigSnapshot
	if err := p.readRest(tx, service, &Snapshot{Config: &rest}); err != nil {
		return err
	}
	bytes += weightBytes(rest.Weights) + itemBytes(rest.Residency) + itemBytes(rest.Plan)
	for _, v := range rest.QuarantinedVariants {
		bytes += quarantineBytes(v)
	}
	head.EncodedBytes = uint64(bytes)
	return nil
}
