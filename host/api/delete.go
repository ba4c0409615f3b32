package api

import (
	"context"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/api/authz"
)

// DeleteService deletes a service and keeps its audit log.
func (s *ControlPlane) DeleteService(ctx context.Context, req *donav1.DeleteServiceRequest) (*donav1.Empty, error) {
	return &donav1.Empty{}, s.Delivery.DeleteService(ctx, actor(ctx), req, authz.FromContext(ctx).HasRole(authz.Admin))
}

// DeleteRelease deletes a release that no active deployment uses.
func (s *ControlPlane) DeleteRelease(ctx context.Context, req *donav1.DeleteReleaseRequest) (*donav1.Empty, error) {
	return &donav1.Empty{}, s.Delivery.DeleteRelease(ctx, actor(ctx), req)
}

// DeleteArtifact deletes an artifact that no release uses.
func (s *ControlPlane) DeleteArtifact(ctx context.Context, req *donav1.DeleteArtifactRequest) (*donav1.Empty, error) {
	return &donav1.Empty{}, s.Delivery.DeleteArtifact(ctx, actor(ctx), req)
}
