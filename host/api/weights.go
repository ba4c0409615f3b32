package api

import (
	"context"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
)

// SetWeights sets or clears the traffic split of a service.
func (s *ControlPlane) SetWeights(ctx context.Context, req *donav1.SetWeightsRequest) (*donav1.Empty, error) {
	return &donav1.Empty{}, s.Rollouts.SetWeights(ctx, actor(ctx), req, func(tx store.ReadTx) error { return s.allowWeights(tx, req) })
}

func (s *ControlPlane) allowWeights(tx store.ReadTx, req *donav1.SetWeightsRequest) error {
	if err := records.RejectTCP(tx, req.Service, "weights"); err != nil {
		return err
	}
	policy, err := s.Plane.Policy(tx, req.Service)
	if err != nil {
		return err
	}
	if req.Clear && policy.HoldNewVariants {
		return &refusal.Error{Kind: refusal.Precondition, Field: "clear", Text: "would send traffic to every variant: disable hold_new_variants in the policy first"}
	}
	return s.Delivery.CheckIdle(tx, req.Service)
}
