package service

import (
	"fmt"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// AddConnectionStatus completes a status that has its policy and a copy of the snapshot's config. That
// copy gets all endpoints of a TCP service.
func (s *Snapshot) AddConnectionStatus(tx store.ReadTx, reply *donav1.StatusReply) error {
	record := s.connections
	if record.Plaintext == nil && record.Tcp == nil {
		return nil
	}
	status := &donav1.ConnectionStatus{
		PlaintextAccepted: !connections.ForbidsPlaintext(record), Tcp: record.Tcp != nil, Primaries: s.primaries(), ExposedAddresses: map[string]string{},
	}
	reply.Connections, reply.Config.Endpoints = status, messages(s.listed)
	status.PortsAcceptPlaintext = connections.PortsAcceptPlaintext(record) && !status.Tcp
	if record.Plaintext != nil && !connections.ClosesPorts(record) {
		reply.Policy.Plaintext = &status.PlaintextAccepted
	}
	for _, e := range s.stored {
		if e.exposed != "" {
			status.ExposedAddresses[e.id] = e.exposed
		}
		if s.lacksMTLS(e.message) && !e.starting {
			status.RefusedEndpoints = append(status.RefusedEndpoints, e.message)
		}
	}
	for _, e := range s.listed {
		serves := func(p *donav1.Primary) bool {
			return p.EndpointId == e.id && connections.IsPrimary(record.Tcp, e.message)
		}
		if status.Tcp && !slices.ContainsFunc(status.Primaries, serves) {
			status.WaitingEndpoints = append(status.WaitingEndpoints, e.id)
		}
	}
	s.addTCPStatus(reply)
	if err := (primaryReview{tx, s, reply}).run(); err != nil || !status.PlaintextAccepted {
		return err
	}
	return connections.AddPlaintextCallers(tx, s.Config.Service, status)
}

// primaries describes each group of a TCP service's callers.
func (s *Snapshot) primaries() (all []*donav1.Primary) {
	for _, boundary := range slices.Sorted(maps.Keys(s.views)) {
		if primary := s.views[boundary].primary; primary != nil {
			all = append(all, primary)
		}
	}
	if s.primary != nil {
		all = append(all, s.primary)
	}
	return all
}

// connectionWarnings describes the callers without a primary, and the endpoints that lack mTLS or can
// be reached around it.
func (s *Snapshot) connectionWarnings() (warnings []string) {
	for _, primary := range s.primaries() {
		if primary.Problem != "" && primary.EndpointId == "" { // an unavailable one is the status's headline
			warnings = append(warnings, primary.Problem)
		}
	}
	var refused, exposed []string
	for _, e := range s.stored {
		if s.lacksMTLS(e.message) {
			refused = append(refused, e.id)
		}
		if e.exposed != "" {
			exposed = append(exposed, fmt.Sprintf(
				"the application of endpoint %s is reachable without mTLS at %s, where no sharing list or boundary applies; bind it to loopback, or restrict that address with a firewall", e.id, e.exposed))
		}
	}
	if len(refused) > 0 {
		warnings = append(warnings, connections.LacksMTLSWarning(s.Config.Service, refused))
	}
	if more := len(exposed) - maxListedProblems; more > 0 {
		exposed = append(exposed[:maxListedProblems], fmt.Sprintf("%d more endpoints are reachable without mTLS (use --json to list all)", more))
	}
	return append(warnings, exposed...)
}
