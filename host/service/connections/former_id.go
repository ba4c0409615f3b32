package connections

import (
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/internal/refusal"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// checkOwnID rejects a second database with the ID of a running one, since they would take turns as the
// primary. old and previous are the record and the lease that have that ID.
func checkOwnID(beat *donav1.EndpointHeartbeat, old *statev1.EndpointState, previous *statev1.Lease) error {
	connected := previous != nil && !previous.Detached
	another := old.InstanceId != beat.InstanceId && old.Endpoint.GetAddress() != beat.Address
	if !connected || !another || !old.Tcp {
		return nil
	}
	err := refusal.Field("endpoint_id", "is in use by a running endpoint at %s: each endpoint of a TCP service requires its own ID", old.Endpoint.Address)
	// A server that changes its address may be waiting for its own lease, which outlives a lost node or
	// network, so it tries again. One that reconnects has been replaced, and must not take the ID back.
	if beat.FormerId != "" && !beat.Reconnected {
		err.Kind = refusal.Precondition
	}
	return err
}

// checkReplicaID keeps a replica with a copied ID from taking the role of a primary that is cut off from
// the hosts. A promoted replica that comes back at another address has had the flag before.
func (c Editor) checkReplicaID(rule *statev1.TcpRule, beat *donav1.EndpointHeartbeat, old *statev1.EndpointState) error {
	if !beat.Replica || !IsPrimary(rule, &donav1.Endpoint{Id: beat.EndpointId, Region: beat.Region}) {
		return nil
	}
	holder, wasReplica := old.Endpoint, old.Replica
	state, err := lastresort.Load(c.tx, c.service)
	if err != nil {
		return err
	}
	for _, silent := range state.Silent {
		if holder == nil && silent.Endpoint.GetId() == beat.EndpointId {
			holder, wasReplica = silent.Endpoint, silent.Replica
		}
	}
	if holder == nil || wasReplica || holder.Address == beat.Address {
		return nil
	}
	return refusal.Field("endpoint_id", "is that of the primary at %s, which may still be running: a replica requires its own ID", holder.Address)
}

// followFormerID moves the role of a primary to the new ID of the same server, and reports whether it did.
func (c Editor) followFormerID(rule *statev1.TcpRule, beat *donav1.EndpointHeartbeat) (bool, error) {
	// By the time of a reconnect, another server may have the address that this one has left.
	outdated := beat.Reconnected && beat.FormerId != beat.Address
	former := &donav1.Endpoint{Id: beat.FormerId, Region: beat.Region}
	if outdated || beat.FormerId == beat.EndpointId || !IsPrimary(rule, former) {
		return false, nil
	}
	for _, primary := range rule.Primaries {
		if idOf(primary) == endpointID(former) {
			primary.Id = beat.EndpointId
		}
	}
	return true, c.manager.audit.Append(c.tx, c.service, audit.Entry{Kind: "primary.set", Actor: c.manager.host, Detail: map[string]string{
		"endpoint_id": beat.EndpointId, "previous": beat.FormerId, "reason": "the same server has a new ID",
	}})
}
