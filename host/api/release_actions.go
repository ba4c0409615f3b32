package api

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// GetReleaseActions takes the caller's permissions from the rules that the guard applies to each action.
func (s *insightsServer) GetReleaseActions(ctx context.Context, req *donav1.GetReleaseActionsRequest) (reply *donav1.ReleaseActions, err error) {
	if err := cmp.Or(refusal.Check("service", limits.Service(req.Service)), refusal.Check("variant", limits.OptionalName(req.Variant))); err != nil {
		return nil, err
	}
	offers := rollout.Offers{Rollouts: s.c.Rollouts, Traffic: s.c.Plane.Traffic, AllowWeights: s.c.allowWeights}
	err = s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		reply, err = offers.List(tx, actor(ctx), req.Service, req.Variant)
		return err
	})
	if err != nil {
		return nil, err
	}
	reply.Previewable = reply.Previewable && callerMay(ctx, donav1.Previews_CreatePreview_FullMethodName)
	if !callerMay(ctx, donav1.ControlPlane_ControlRollout_FullMethodName) {
		reply.ReadOnly, reply.Actions, reply.Start = true, nil, nil
	}
	if len(reply.Start.GetCandidates()) == 0 {
		return reply, nil
	}
	_, err = s.c.resolveRollout(ctx, req.Service, &donav1.StartRolloutRequest{Service: req.Service, Overrides: &fieldmaskpb.FieldMask{}})
	if refusal.Is(err, refusal.Denied) {
		reply.Start = &donav1.RolloutChoices{Obstacle: "Only an admin can start this service's rollouts, because a deployer may not use one of its stored checks."}
		return reply, nil
	}
	return reply, err
}
