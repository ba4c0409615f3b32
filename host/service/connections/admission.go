package connections

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// admitTCP makes a service a TCP service with its first such endpoint.
func (c Editor) admitTCP(record *statev1.Connections, beat *donav1.EndpointHeartbeat, old *statev1.EndpointState, previous *statev1.Lease) error {
	if err := cmp.Or(checkOwnID(beat, old, previous), c.checkReplicaID(record.Tcp, beat, old)); err != nil {
		return err
	}
	changed := record.Tcp == nil
	if changed {
		manual, err := c.checkConversion(beat)
		if err != nil {
			return err
		}
		record.Tcp = &statev1.TcpRule{Enabled: true, Manual: manual, RequiresSharing: true}
		if err := sharing.CloseByDefault(c.tx, c.service); err != nil {
			return err
		}
	}
	renamed, err := c.followFormerID(record.Tcp, beat)
	if err != nil {
		return err
	}
	changed = changed || renamed
	// The store has lost this endpoint's history, so it may be a replica that has reconnected first.
	if beat.Reconnected && old.Endpoint == nil && !record.Tcp.Manual {
		known, err := c.hasAssignment(record.Tcp, beat.Region)
		if err != nil {
			return err
		}
		record.Tcp.Manual = !known
		changed = changed || !known
	}
	if !changed {
		return nil
	}
	return c.save(record)
}

// checkConversion rejects a TCP endpoint for a service that still routes requests. manual says that
// another endpoint may be the database that has served.
func (c Editor) checkConversion(beat *donav1.EndpointHeartbeat) (manual bool, err error) {
	others, othersErr := c.otherEndpoints(beat.EndpointId, false)
	peers, peersErr := c.otherEndpoints(beat.EndpointId, true)
	rules, flagsErr := flags.Rules(c.tx, c.service)
	weights, inRollout, err := c.manager.services.Weights(c.tx, c.service)
	if err := cmp.Or(othersErr, peersErr, flagsErr, err); err != nil {
		return false, err
	}
	routing := slices.IndexFunc(rules, flagrule.Routes)
	switch {
	case len(others) > 0:
		return false, refusal.Field("tcp", "is set, but service %s has endpoints without it (%s): use another service name or, to make it a TCP service, stop them first", c.service, stored.Abridge(others))
	case routing >= 0:
		return false, refusal.Field("tcp", "is set, but service %s has the routing flag %s, which a TCP service cannot have: delete the flag first", c.service, rules[routing].Flag)
	case inRollout:
		return false, refusal.Field("tcp", "is set, but service %s has a rollout in progress: abort it first", c.service)
	}
	manual = len(peers) > 0 || slices.ContainsFunc(weights, func(w *donav1.VariantWeight) bool { return w.Weight > 0 && w.Variant != beat.Variant })
	return manual, nil
}

// admitHTTP rejects an endpoint without tcp, unless the service's TCP endpoints have all gone
// without ever serving.
func (c Editor) admitHTTP(record *statev1.Connections, beat *donav1.EndpointHeartbeat, source string) error {
	others, err := c.otherEndpoints(beat.EndpointId, true)
	if err != nil {
		return err
	}
	if len(others)+len(record.Tcp.Primaries) == 0 && !record.Tcp.Manual && !record.Tcp.Balanced {
		record.Tcp = nil
		return cmp.Or(sharing.UndoDefault(c.tx, c.service), c.save(record))
	}
	if source != "" { // a controller reports this for the one endpoint, and continues
		return refusal.New(refusal.AlreadyExists, "%s is a TCP service, which a controller cannot sync", c.service)
	}
	return refusal.Field("tcp", "is not set, but %s is a TCP service: add --tcp, use another service name, or stop its endpoints and run dona service delete %[1]s", c.service)
}

// otherEndpoints lists the IDs of the endpoints of one kind, except one.
func (c Editor) otherEndpoints(except string, tcp bool) (ids []string, err error) {
	endpoints, err := c.manager.services.Endpoints(c.tx, c.service)
	for _, e := range endpoints {
		if e.Endpoint.Id != except && e.Tcp == tcp {
			ids = append(ids, e.Endpoint.Id)
		}
	}
	return ids, err
}
