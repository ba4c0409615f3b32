package service

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// applyConnections adds the rules to a snapshot that has its endpoints, but no views yet.
func (s *Snapshot) applyConnections() {
	c := s.Config
	s.listed = s.endpoints
	isTCP := func(e *item[*donav1.Endpoint]) bool { return e.tcp }
	if s.connections.Tcp == nil && slices.ContainsFunc(s.stored, isTCP) { // a corrupt record was replaced
		s.connections.Tcp = &statev1.TcpRule{Enabled: true, Manual: true}
	}
	rules := &donav1.ConnectionRules{MtlsRequired: connections.ForbidsPlaintext(s.connections), Tcp: s.connections.Tcp != nil}
	rules.PrimaryEpoch = s.connections.Tcp.GetEpoch()
	rules.Balanced = s.connections.Tcp.GetBalanced()
	if proto.Size(rules) > 0 {
		c.Connection = rules
	}
	if rules.Tcp { // these are left from before it became a TCP service, or could exclude its primary
		c.Weights, c.QuarantinedVariants = nil, nil
		c.Preview, c.RouteWatch, c.Rehearsal = nil, nil, nil
	}
	if rules.Tcp && !rules.Balanced {
		c.Plan = nil
	}
}

// keepPrimary removes every endpoint but the primary from one view of a TCP service.
func keepPrimary(tx store.ReadTx, s *Snapshot) error {
	record, err := policyRecord(tx, s.Config.Service)
	if err != nil {
		return err
	}
	listed, rules := s.endpoints, proto.CloneOf(s.Config.Connection)
	s.endpoints, s.Config.Endpoints, s.Config.Connection = nil, nil, rules
	group, found := connections.GroupIn(s.regions, record.Policy, s.connections.Tcp, s.Boundary())
	if !found {
		return nil
	}
	id, region := group.Primary()
	s.endpoints = only(listed, id, region)
	rules.Primary = id
	rules.PrimaryEpoch, rules.PrimaryLost = group.Order()
	if group.IsWithheld() {
		rules.Primary = connections.NoPrimary
	}
	s.primary = &donav1.Primary{Boundary: s.Boundary(), EndpointId: id}
	if id == "" { // primaryReview describes any other
		s.primary.Problem = group.Problem(s.Config.Service, messages(s.stored))
	}
	if len(s.endpoints) == 0 {
		s.endpoints, rules.PrimarySilentUnixMs, err = s.unconfirmedPrimary(tx, id, region)
		if err != nil {
			return err
		}
	}
	s.Config.Endpoints = messages(s.endpoints)
	return nil
}
