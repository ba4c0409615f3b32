package service

import (
	"fmt"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// AddConnectionStatus completes a status that has its policy and a copy of the snapshot's config. That
// copy gets all endpoints of a TCP service.
func (s *Snapshot) AddConnectionStatus(tx store.ReadTx, reply *donav1.StatusReply) error {
	record := s.connections
	if record.Plaintext == nil && record.Tcp == nil {
		return nil
	}
	status := &donav1.ConnectionStatus{
		PlaintextAccepted: !forbidsPlaintext(record), Tcp: record.Tcp != nil, Primaries: s.primaries(), ExposedAddresses: map[string]string{},
	}
	reply.Connections, reply.Config.Endpoints = status, messages(s.listed)
	if record.Plaintext != nil {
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
		serves := func(p *donav1.Primary) bool { return p.EndpointId == e.id && isPrimary(record.Tcp, e.message) }
		if status.Tcp && !slices.ContainsFunc(status.Primaries, serves) {
			status.WaitingEndpoints = append(status.WaitingEndpoints, e.id)
		}
	}
	if !status.PlaintextAccepted {
		return nil
	}
	return addPlaintextCallers(tx, s.Config.Service, status)
}

func isPrimary(rule *statev1.TcpRule, e *donav1.Endpoint) bool {
	for _, stored := range rule.GetPrimaries() {
		if idOf(stored) == endpointID(e) {
			return true
		}
	}
	return false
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
		if primary.Problem != "" {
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
		warnings = append(warnings, lacksMTLSWarning(s.Config.Service, refused))
	}
	if more := len(exposed) - maxListedProblems; more > 0 {
		exposed = append(exposed[:maxListedProblems], fmt.Sprintf("%d more endpoints are reachable without mTLS (use --json to list all)", more))
	}
	return append(warnings, exposed...)
}

func lacksMTLSWarning(service string, ids []string) string {
	return fmt.Sprintf("%s forbids plaintext, so endpoints without mTLS get no traffic, not even after a rollback: %s; restart them with --mtls, or have an admin run dona policy set %[1]s --plaintext=true",
		service, abridge(ids))
}

// ConnectionWarning returns why the connection rules keep all traffic from an endpoint that has just
// registered, or "".
func ConnectionWarning(tx store.ReadTx, beat *donav1.EndpointHeartbeat) (string, error) {
	record, err := loadConnections(tx, beat.Service)
	serving := !beat.Draining && !beat.Failed
	switch {
	case err != nil:
	case forbidsPlaintext(record) && !beat.Mtls:
		return lacksMTLSWarning(beat.Service, []string{beat.EndpointId}), nil
	case record.Tcp != nil && serving && !isPrimary(record.Tcp, &donav1.Endpoint{Id: beat.EndpointId, Region: beat.Region}):
		return fmt.Sprintf("endpoint %s gets no connections, because it is not the primary of the TCP service %s; to make it that, run dona policy set %[2]s --primary %[1]s", beat.EndpointId, beat.Service), nil
	}
	return "", err
}
