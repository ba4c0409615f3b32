package service

import (
	"cmp"
	"encoding/json"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
)

// Plane implements healthcheck.Plane: a service whose policy has a probe has its
// endpoints checked.
var _ healthcheck.Plane = (*Plane)(nil)

// CheckPlane is the plane's name in host/healthcheck.
const CheckPlane = "service"

// listProbed keeps the list of services whose policy has a probe.
func (p *Plane) listProbed(tx store.Tx, service string, probed bool) error {
	if probed {
		return tx.IndexPut(probedIndex, service, 0)
	}
	return tx.IndexDelete(probedIndex, service)
}

// Scopes lists the services whose policy has a probe.
func (p *Plane) Scopes(tx store.ReadTx) ([]string, error) {
	entries, err := tx.Scan(probedIndex, 0, 0, 0)
	if err != nil {
		return nil, err
	}
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Member
	}
	// For Scope, which is asked about each.
	return names, store.Fetch(tx, entries, headKey, policyKey, connections.Key)
}

// Scope says how a service's endpoints are checked. Its version moves with the
// head, which every change of an endpoint or of the policy writes.
func (p *Plane) Scope(tx store.ReadTx, service string) (healthcheck.Scope, error) {
	records, err := tx.GetMany(headKey(service), policyKey(service), connections.Key(service))
	if err != nil {
		return healthcheck.Scope{}, err
	}
	how, probeErr := Probes{p}.Probe(tx, service)
	rule, err := tcpRule(tx, service)
	if rule.GetByProbe() { // package failover checks it
		how = healthcheck.Scope{}
	}
	how.Version = records[0].Version
	return how, cmp.Or(probeErr, err)
}

// Targets lists a service's endpoints that do not drain: those that do are about
// to go by themselves. A queue worker has no address to check.
func (p *Plane) Targets(tx store.ReadTx, service string) ([]healthcheck.Target, error) {
	endpoints, err := p.endpointStates(tx, service)
	if err != nil {
		return nil, err
	}
	targets := make([]healthcheck.Target, 0, len(endpoints))
	for _, e := range endpoints {
		ep := e.message
		if ep.Draining || ep.Endpoint.Worker {
			continue
		}
		var labels []byte
		if len(ep.Labels) > 0 {
			labels, _ = json.Marshal(ep.Labels) // strings always marshal
		}
		targets = append(targets, healthcheck.Target{
			ID: e.id, Address: ep.Endpoint.Address, RegisteredMs: ep.RegisteredMs, Out: ep.Out,
			Variant: ep.Endpoint.Variant, Region: ep.Endpoint.Region, Labels: string(labels), Tunnel: ep.Tcp && ep.Endpoint.Mtls,
		})
	}
	return targets, nil
}

// SetOut takes an endpoint out of the snapshot, or brings it back; one that
// registered anew since registeredMs stays as it is. The endpoint keeps its place
// within the limits while it is out, so that it can always come back.
func (p *Plane) SetOut(tx store.Tx, service, id string, registeredMs int64, out bool) error {
	key := endpointKey(service, id)
	var from statev1.EndpointState
	version, damaged, err := stored.LoadOld(tx, key, &from)
	if err != nil || version == 0 || damaged || from.Out == out || from.RegisteredMs != registeredMs {
		return err
	}
	to := proto.CloneOf(&from)
	to.Out = out
	if err := store.Save(tx, key, to); err != nil {
		return err
	}
	if err := p.noteDeparture(tx, service, &from, crashed); err != nil {
		return err
	}
	return p.touch(tx, service, endpointChange(&from, to))
}
