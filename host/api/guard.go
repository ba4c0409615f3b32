package api

import (
	"context"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/boundaries"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A serviceRequest changes one service.
type serviceRequest interface{ GetService() string }

// checkCutOff fails if a request would cut off a connected caller, and is not forced. change
// executes the request in a transaction that is discarded.
func (s *ControlPlane) checkCutOff(ctx context.Context, req serviceRequest, change func(*service.Plane) error) error {
	if !boundaries.Guards(req) {
		return nil
	}
	if err := refusal.Check("service", limits.Service(req.GetService())); err != nil {
		return err
	}
	guard, err := boundaries.NewGuard(ctx, s.Store, s.Plane)
	if err != nil {
		return err
	}
	consumers, _ := req.(*donav1.ChangeConsumersRequest)
	return guard.Check(ctx, req.GetService(), consumers.GetRemove(), change)
}

// changeGuarded executes a request unless checkCutOff fails.
func (s *ControlPlane) changeGuarded(ctx context.Context, req serviceRequest, change func(*service.Plane) error) error {
	if err := s.checkCutOff(ctx, req, change); err != nil {
		return err
	}
	return change(s.Plane)
}
