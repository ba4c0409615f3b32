package service

import (
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

// Withdrawn reports whether an endpoint is draining or deregistered and, if so, a
// snapshot version from which on it receives no new calls. For a draining endpoint that
// version does not advance with other changes to the service, so clients can catch up.
func (p *Plane) Withdrawn(tx store.ReadTx, service, id string) (since uint64, withdrawn bool, err error) {
	head, err := p.Head(tx, service)
	if err != nil {
		return 0, false, err
	}
	var ep statev1.EndpointState
	version, err := store.Load(tx, endpointKey(service, id), &ep)
	if err != nil {
		return 0, false, err
	}
	if version == 0 {
		return head.Version, true, nil
	}
	// A reconnect rewrites the record without publishing a snapshot.
	return min(version, head.Version), ep.Draining, nil
}
