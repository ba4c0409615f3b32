package service

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// One record says how callers connect to a service: whether they may use plaintext and, for a TCP
// service, to which endpoint. A service has none until it needs one, and is never collected after that.

func connectionsKey(service string) string { return records.ConnectionsKey(service) }

// loadConnections returns an empty record if there is none.
func loadConnections(tx store.ReadTx, service string) (*statev1.Connections, error) {
	record := &statev1.Connections{}
	_, err := stored.Load(tx, connectionsKey(service), record)
	return record, err
}

// A connectionEditor changes the connection rules of one service within a transaction.
type connectionEditor struct {
	plane   *Plane
	tx      store.Tx
	service string
}

func (p *Plane) connections(tx store.Tx, service string) connectionEditor {
	return connectionEditor{p, tx, service}
}

func (c connectionEditor) load() (*statev1.Connections, error) {
	return loadConnections(c.tx, c.service)
}

// loadOrReplace treats a corrupt record as none, so that an admin's setting repairs it.
func (c connectionEditor) loadOrReplace() (*statev1.Connections, error) {
	record := &statev1.Connections{}
	_, err := stored.LoadDerived(c.tx, connectionsKey(c.service), record)
	return record, err
}

func (c connectionEditor) save(record *statev1.Connections) error {
	record.Service = c.service
	if err := store.Save(c.tx, connectionsKey(c.service), record); err != nil {
		return err
	}
	return c.plane.touch(c.tx, c.service, change{urgent: true, configured: true})
}

// admit checks a registration before its endpoint is stored, and reports whether that lacks the
// mTLS that the service requires. old is the record that it replaces, which may be empty.
func (c connectionEditor) admit(beat *donav1.EndpointHeartbeat, source string, old *statev1.EndpointState, previous *statev1.Lease) (lacksMTLS bool, err error) {
	record, err := c.load()
	if err != nil { // no snapshot is built from a corrupt record, so endpoints can still register
		return false, corruption.Ignore(err)
	}
	if beat.Tcp {
		err = c.admitTCP(record, beat, old, previous)
	} else if record.Tcp != nil {
		err = c.admitHTTP(record, beat, source)
	}
	return forbidsPlaintext(record) && !beat.Mtls, err
}

// arrive makes the decisions that wait for an eligible endpoint, since one that is starting or has
// crashed has served nobody. served says that the service has had one before.
func (c connectionEditor) arrive(e *statev1.EndpointState, served bool) (tcp bool, err error) {
	record, err := c.load()
	if err != nil {
		return false, corruption.Ignore(err)
	}
	if e.Endpoint.Mtls && record.Plaintext == nil {
		if err := c.decidePlaintext(record, served); err != nil {
			return false, err
		}
	}
	if record.Tcp == nil {
		return false, nil
	}
	return true, c.settlePrimaries()
}

// set applies the settings of a request that are in this record.
func (c connectionEditor) set(actor string, req *donav1.SetServicePolicyRequest) error {
	if req.Primary != "" { // first, because the new primary may be what allows forbidding plaintext
		if err := c.setPrimary(actor, req.Primary, req.PrimaryFor); err != nil {
			return err
		}
	}
	if req.Plaintext == nil {
		return nil
	}
	return c.setPlaintext(actor, *req.Plaintext)
}

// applyConnections adds the rules to a snapshot that has its endpoints, but no views yet.
func (s *Snapshot) applyConnections() {
	c := s.Config
	s.listed = s.endpoints
	isTCP := func(e *item[*donav1.Endpoint]) bool { return e.tcp }
	if s.connections.Tcp == nil && slices.ContainsFunc(s.stored, isTCP) { // a corrupt record was replaced
		s.connections.Tcp = &statev1.TcpRule{Enabled: true, Manual: true}
	}
	rules := &donav1.ConnectionRules{MtlsRequired: forbidsPlaintext(s.connections), Tcp: s.connections.Tcp != nil}
	if proto.Size(rules) > 0 {
		c.Connection = rules
	}
	if rules.Tcp { // these are left from before it became a TCP service, or could exclude its primary
		c.Weights, c.QuarantinedVariants, c.Plan = nil, nil, nil
		c.Preview, c.RouteWatch, c.Rehearsal = nil, nil, nil
	}
}
