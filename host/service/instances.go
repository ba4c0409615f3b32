package service

import (
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

// Instances returns the records of a variant's endpoints, including those that are draining
// or unhealthy. The records must not be modified.
func (p *Plane) Instances(tx store.ReadTx, service, variant string) (instances []*statev1.EndpointState, err error) {
	all, err := p.endpointStates(tx, service)
	for _, e := range all {
		if e.message.GetEndpoint().GetVariant() == variant {
			instances = append(instances, e.message)
		}
	}
	return instances, err
}
