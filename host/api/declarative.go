package api

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/apply"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/internal/refusal"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// declarativeServer serves dona.v1.Declarative.
type declarativeServer struct {
	donav1.UnimplementedDeclarativeServer
	control *ControlPlane
	applier *apply.Applier
}

func newDeclarativeServer(c *ControlPlane) donav1.DeclarativeServer {
	if c == nil { // the guard rejects calls until the store is available
		return donav1.UnimplementedDeclarativeServer{}
	}
	return &declarativeServer{control: c, applier: &apply.Applier{
		Store: c.Store, Audit: c.Audit, Plane: c.Plane, Rollouts: c.Rollouts, Delivery: c.Delivery,
		Strategy: c.Strategy, Probe: c.Probe, Redact: c.RedactConfig,
	}}
}

func (s *declarativeServer) Apply(ctx context.Context, req *donav1.ApplyRequest) (*donav1.ApplyReply, error) {
	return s.applier.Apply(rules.FromFiles(ctx), s.permissions(ctx), req)
}

func (s *declarativeServer) Diff(ctx context.Context, req *donav1.ApplyRequest) (*donav1.ApplyReply, error) {
	return s.applier.Diff(ctx, s.permissions(ctx), req)
}

func (s *declarativeServer) Export(ctx context.Context, req *donav1.ExportRequest) (*donav1.ExportReply, error) {
	caller := s.permissions(ctx)
	reply, more, err := readBatch(ctx, "more_services", req.Service, req.MoreServices, pageReaders, func(name string) (*donav1.ExportReply, error) {
		if err := caller.CheckService(name); err != nil {
			return nil, err
		}
		return s.applier.Export(ctx, caller, &donav1.ExportRequest{Service: name, IncludeSecrets: req.IncludeSecrets})
	})
	if err != nil {
		return nil, err
	}
	reply.More = more
	return reply, nil
}

func (s *declarativeServer) permissions(ctx context.Context) apply.Caller {
	c := authz.FromContext(ctx)
	permissions := apply.Caller{
		Actor: c.Actor, Admin: c.HasRole(authz.Admin),
		CheckService: func(name string) error { return c.Authorize(&donav1.GetStatusRequest{Service: name}) },
	}
	if Policy[donav1.Declarative_Apply_FullMethodName].allows(c) {
		permissions.Authorize = func(req proto.Message) error { return s.authorizeStep(ctx, req) }
	}
	return permissions
}

// authorizeStep applies the checks of the RPC that accepts req. Unknown requests are denied.
func (s *declarativeServer) authorizeStep(ctx context.Context, req proto.Message) error {
	var method string
	switch req := req.(type) {
	case *donav1.Empty: // deletes the rollout template, which restricts nothing
		return nil
	case *donav1.SetFlagRequest:
		method = donav1.ControlPlane_SetFlag_FullMethodName
	case *donav1.SetServicePolicyRequest:
		if err := s.control.authorizePaths(ctx, req); err != nil {
			return err
		}
		method = donav1.ControlPlane_SetServicePolicy_FullMethodName
	case *donav1.SetIngressRequest:
		method = donav1.ControlPlane_SetIngress_FullMethodName
	case *donav1.SetSharedServiceRequest:
		method = donav1.ControlPlane_SetSharedService_FullMethodName
	case *donav1.ControlRolloutRequest:
		method = donav1.ControlPlane_ControlRollout_FullMethodName
	case *donav1.StartRolloutRequest:
		method = donav1.ControlPlane_StartRollout_FullMethodName
		if err := s.control.authorizeQueries(ctx, req); err != nil {
			return err
		}
	}
	rule := Policy[method]
	if !rule.allows(authz.FromContext(ctx)) {
		return refusal.New(refusal.Denied, "changing or deleting this setting requires the admin role")
	}
	if flag, _ := req.(*donav1.SetFlagRequest); !flag.GetDelete() && proto.Size(req) > rule.MaxBytes {
		return refusal.New(refusal.Exhausted, "has %d bytes; the limit is %d", proto.Size(req), rule.MaxBytes)
	}
	return authz.FromContext(ctx).Authorize(req)
}
