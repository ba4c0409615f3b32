package api

import (
	"cmp"
	"context"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// maxBusyEndpoints is how many busy endpoints are kept per client and service.
const maxBusyEndpoints = 256

// GetDrainStatus reports whether this host's clients have stopped using an endpoint. Clients
// that have lost their watch on any host are pending too, because they still use it.
func (s *ControlPlane) GetDrainStatus(ctx context.Context, req *donav1.GetDrainStatusRequest) (*donav1.DrainStatus, error) {
	if err := refusal.Check("service", limits.Service(req.Service)); err != nil {
		return nil, err
	}
	if err := refusal.Check("endpoint_id", limits.ID(req.EndpointId)); err != nil {
		return nil, err
	}
	if err := authz.FromContext(ctx).CheckName(identity.Service, "service", req.Service); err != nil {
		return nil, err
	}
	var since uint64
	var withdrawn bool
	var missing int
	if err := s.Store.View(ctx, func(tx store.ReadTx) error {
		var withdrawnErr, missingErr error
		since, withdrawn, withdrawnErr = s.Plane.Withdrawn(tx, req.Service, req.EndpointId)
		missing, missingErr = s.Watchers.Missing(tx, req.Service)
		return cmp.Or(withdrawnErr, missingErr)
	}); err != nil {
		return nil, err
	}
	if !withdrawn {
		return &donav1.DrainStatus{PendingClients: uint32(s.Feeds.Summary(req.Service).Connected)}, nil
	}
	pending, busy := s.Feeds.DrainProgress(req.Service, req.EndpointId, since)
	return &donav1.DrainStatus{Withdrawn: true, PendingClients: uint32(pending + missing), BusyClients: uint32(busy), MissingClients: uint32(missing)}, nil
}

// busyEndpoints copies the valid IDs of a report, which limits the memory a client can pin.
func busyEndpoints(a *donav1.AppliedConfig) (ids []string) {
	for _, id := range a.BusyEndpoints[:min(len(a.BusyEndpoints), maxBusyEndpoints)] {
		if limits.ID(id) == nil {
			ids = append(ids, id)
		}
	}
	return ids
}
