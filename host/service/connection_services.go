package service

import (
	"slices"

	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// connectionServices implements [connections.Services].
type connectionServices struct{ plane *Plane }

func (s connectionServices) Touch(tx store.Tx, service string) error {
	return s.plane.touch(tx, service, change{urgent: true, configured: true})
}

func (connectionServices) List(tx store.ReadTx) ([]string, error) { return listedServices(tx) }

func (s connectionServices) Policy(tx store.ReadTx, service string) (*donav1.ServicePolicy, error) {
	return s.plane.Policy(tx, service)
}

func (s connectionServices) Weights(tx store.ReadTx, service string) ([]*donav1.VariantWeight, bool, error) {
	weights, _, err := s.plane.Weights(tx, service)
	if err != nil {
		return nil, false, err
	}
	return weights.Weights, previewTarget(weights) != nil, nil
}

func (connectionServices) Endpoint(tx store.ReadTx, service, id string) (*statev1.EndpointState, error) {
	var e statev1.EndpointState
	version, err := stored.Load(tx, endpointKey(service, id), &e)
	if err != nil || version == 0 {
		return nil, err
	}
	return &e, nil
}

func (s connectionServices) Endpoints(tx store.ReadTx, service string) ([]*statev1.EndpointState, error) {
	items, err := s.plane.endpointStates(tx, service)
	return messages(items), err
}

func (s connectionServices) ReplaceEndpoint(tx store.Tx, service string, from, to *statev1.EndpointState) error {
	if err := store.Save(tx, endpointKey(service, to.Endpoint.Id), to); err != nil {
		return err
	}
	return s.plane.touch(tx, service, endpointChange(from, to))
}

func (s connectionServices) PlaintextInUse(tx store.ReadTx, service string) ([]string, error) {
	built, err := s.plane.Build(tx, service, nil)
	if err != nil {
		return nil, err
	}
	ids := built.plaintextInUse()
	for _, view := range built.views {
		ids = append(ids, view.plaintextInUse()...)
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}

// FetchPortRules reads in one round trip what [connections.Manager.PortRules] requires for some services.
func FetchPortRules(tx store.ReadTx, services []string) error {
	var keys []string
	for _, service := range services {
		keys = append(keys, connections.Key(service), policyKey(service))
	}
	_, err := tx.GetMany(keys...)
	return err
}
