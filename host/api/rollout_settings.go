package api

import (
	"cmp"
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/plugins"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// resolveRollout completes a request, which may be nil, from the service's stored settings, and
// authorizes its checks.
func (s *ControlPlane) resolveRollout(ctx context.Context, service string, req *donav1.StartRolloutRequest) (*donav1.StartRolloutRequest, error) {
	if err := s.authorizeQueries(ctx, req); err != nil || req.GetOverrides() == nil {
		return req, err
	}
	r, err := s.Rollouts.Resolve(ctx, service, req)
	if err != nil {
		return nil, err
	}
	for _, q := range r.StoredChecks {
		if err := s.authorizeStoredCheck(ctx, service, q); err != nil {
			return nil, refusal.New(refusal.Denied, "cannot use the service's stored check %s: %v", limits.Quote(q.Name), err)
		}
	}
	_ = grpc.SetTrailer(ctx, metadata.MD{limits.StoredSettingsTrailer: r.Notes}) // fails for a call over HTTP
	return r.Request, nil
}

// authorizeStoredCheck allows a deployer only the checks that it could have supplied, as dona apply does.
func (s *ControlPlane) authorizeStoredCheck(ctx context.Context, service string, q *donav1.AnalysisQuery) error {
	caller := authz.FromContext(ctx)
	if !caller.HasRole(authz.Deployer) {
		return nil
	}
	if s.RedactConfig != nil && q.Config != nil {
		plugin := plugins.ID{Kind: plugins.KindAnalysis, Name: cmp.Or(q.Provider, "prometheus")}
		if !proto.Equal(s.RedactConfig(plugin, q.Config), q.Config) {
			return refusal.New(refusal.Denied, "its secret requires the admin role")
		}
	}
	req := &donav1.StartRolloutRequest{Service: service, Analysis: []*donav1.AnalysisQuery{q}}
	return cmp.Or(s.authorizeQueries(ctx, req), caller.Authorize(req))
}
