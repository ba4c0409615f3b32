package service

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A queue worker is an endpoint without an address. Its weights only say which variants should run.

// admitKind makes a service a queue worker with its first endpoint. The kind then stays until the
// service is deleted, so that a mistake during a restart cannot lock out the real endpoints.
func (p *Plane) admitKind(tx store.Tx, service string, beat *donav1.EndpointHeartbeat, source string) error {
	const remedy = "use another service name, or stop its endpoints and run dona service delete "
	history, err := p.VariantHistory(tx, service)
	switch {
	case err != nil, history.Worker == beat.Worker:
		return err
	case history.Worker && source != "": // a controller reports this for the one endpoint, and continues
		return refusal.New(refusal.AlreadyExists, "%s is a queue worker, which a controller cannot sync", service)
	case history.Worker:
		return refusal.Field("worker", "is not set, but service %s is a queue worker: add --worker, %s%[1]s", service, remedy)
	}
	var head statev1.ServiceHead
	_, headErr := stored.LoadDerived(tx, headKey(service), &head)
	tcp, err := records.IsTCP(tx, service)
	if err := cmp.Or(headErr, err); err != nil {
		return err
	}
	if tcp || head.Endpoints > 0 || hasServed(&head) {
		return refusal.Field("worker", "is set, but service %s has had endpoints with a port: %s%[1]s", service, remedy)
	}
	history.Worker = true
	return p.PutVariantHistory(tx, service, history)
}

func (s *Snapshot) hasWorkers() bool {
	return slices.ContainsFunc(s.stored, func(e *item[*donav1.Endpoint]) bool { return e.message.Worker })
}

// hideWorkers gives callers a snapshot without endpoints. The status still lists them.
func hideWorkers(_ store.ReadTx, s *Snapshot) error {
	s.watched = s.withEndpoints(nil)
	return nil
}

func isWorker(tx store.ReadTx, service string) (bool, error) {
	var history statev1.VariantHistory
	_, err := stored.LoadDerived(tx, variantsKey(service), &history)
	return history.Worker, err
}
