// Package connections stores how callers connect to a service: whether they may use plaintext and, for
// a TCP service, to which endpoint. Package service builds snapshots from its record.
package connections

import (
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Services is the rest of the service plane.
type Services interface {
	// Touch makes an urgent new version of a service's snapshot, and keeps the service from being collected.
	Touch(tx store.Tx, service string) error
	// List returns the names of all services.
	List(tx store.ReadTx) ([]string, error)
	Policy(tx store.ReadTx, service string) (*donav1.ServicePolicy, error)
	Weights(tx store.ReadTx, service string) (_ []*donav1.VariantWeight, inRollout bool, _ error)
	// Endpoint returns nil if there is none with that ID.
	Endpoint(tx store.ReadTx, service, id string) (*statev1.EndpointState, error)
	// Endpoints are sorted by ID, and must not be modified.
	Endpoints(tx store.ReadTx, service string) ([]*statev1.EndpointState, error)
	ReplaceEndpoint(tx store.Tx, service string, from, to *statev1.EndpointState) error
	// PlaintextInUse returns the IDs of the endpoints without mTLS that have traffic, sorted.
	PlaintextInUse(tx store.ReadTx, service string) ([]string, error)
}

// A Manager reads and writes the connection rules of all services. It is safe for concurrent use.
type Manager struct {
	services Services
	audit    *audit.Log
	host     string
}

// New returns a manager. host is the actor of the decisions that it makes by itself.
func New(services Services, log *audit.Log, host string) *Manager {
	return &Manager{services: services, audit: log, host: host}
}

// Key names a service's record. A service has none until it needs one, and is never collected after that.
func Key(service string) string { return records.ConnectionsKey(service) }

// Load returns an empty record if there is none.
func Load(tx store.ReadTx, service string) (*statev1.Connections, error) {
	record := &statev1.Connections{}
	_, err := stored.Load(tx, Key(service), record)
	return record, err
}

// An Editor changes the connection rules of one service within a transaction.
type Editor struct {
	manager *Manager
	tx      store.Tx
	service string
}

// Edit returns the editor of a service.
func (m *Manager) Edit(tx store.Tx, service string) Editor {
	return Editor{m, tx, service}
}

func (c Editor) load() (*statev1.Connections, error) {
	return Load(c.tx, c.service)
}

// loadOrReplace treats a corrupt record as none, so that an admin's setting repairs it.
func (c Editor) loadOrReplace() (*statev1.Connections, error) {
	record := &statev1.Connections{}
	_, err := stored.LoadDerived(c.tx, Key(c.service), record)
	return record, err
}

func (c Editor) save(record *statev1.Connections) error {
	record.Service = c.service
	if err := c.noteSwitch(record); err != nil {
		return err
	}
	if err := c.listByProbe(record); err != nil {
		return err
	}
	if err := store.Save(c.tx, Key(c.service), record); err != nil {
		return err
	}
	return c.manager.services.Touch(c.tx, c.service)
}

// Admit checks a registration before its endpoint is stored, and reports whether that lacks the
// mTLS that the service requires. old is the record that it replaces, which may be empty.
func (c Editor) Admit(beat *donav1.EndpointHeartbeat, source string, old *statev1.EndpointState, previous *statev1.Lease) (lacksMTLS bool, err error) {
	record, err := c.load()
	if err != nil { // no snapshot is built from a corrupt record, so endpoints can still register
		return false, corruption.Ignore(err)
	}
	if beat.Tcp {
		err = c.admitTCP(record, beat, old, previous)
	} else if record.Tcp != nil {
		err = c.admitHTTP(record, beat, source)
	}
	if err == nil && beat.Tcp {
		err = c.recoverPrimaries(beat, old.Endpoint != nil)
	}
	return ForbidsPlaintext(record) && !beat.Mtls && !beat.Worker, err
}

// Arrive makes the decisions that wait for an eligible endpoint, since one that is starting or has
// crashed has served nobody. served says that the service has had one before.
func (c Editor) Arrive(e *statev1.EndpointState, served bool) (tcp bool, err error) {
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
	return true, c.SettlePrimaries()
}

// Set applies the settings of a request that are in this record.
func (c Editor) Set(actor string, req *donav1.SetServicePolicyRequest) error {
	if req.Primary != "" { // first, because the new primary may be what allows forbidding plaintext
		if err := c.SetPrimary(actor, req.Primary, req.PrimaryFor); err != nil {
			return err
		}
	}
	if req.Plaintext == nil {
		return nil
	}
	return c.setPlaintext(actor, *req.Plaintext)
}
