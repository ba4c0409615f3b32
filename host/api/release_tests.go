package api

import (
	"context"
	"time"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/release/testrun"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// testIdentityTTL outlasts a lease on a server whose clock is ahead.
const testIdentityTTL = releasetests.MaxLease + time.Minute

// releaseTestsServer serves dona.v1.ReleaseTests.
type releaseTestsServer struct {
	donav1.UnimplementedReleaseTestsServer
	c    *ControlPlane
	host *HostAdmin
}

func authorizeLease(ctx context.Context, lease *donav1.TestLease) error {
	if err := testrun.CheckLease(lease); err != nil {
		return err
	}
	return authz.FromContext(ctx).CheckName(identity.Service, "service", lease.Service)
}

func (s *releaseTestsServer) ClaimTests(ctx context.Context, lease *donav1.TestLease) (*donav1.ClaimTestsReply, error) {
	if err := authorizeLease(ctx, lease); err != nil {
		return nil, err
	}
	task, err := s.c.Rollouts.Tests().Claim(ctx, actor(ctx), lease)
	if task.GetStable().GetMtls() || task.GetCanary().GetMtls() {
		task.Identity = s.issue(ctx, lease.Service)
	}
	return &donav1.ClaimTestsReply{Task: task}, err
}

// issue returns the identity of a rehearsal, because a sharing list need not include the service itself.
func (s *releaseTestsServer) issue(ctx context.Context, service string) *donav1.TestIdentity {
	if s.host.Identities == nil {
		return &donav1.TestIdentity{Error: "an endpoint uses mTLS, and the host issues no identities; set bootstrap.listen"}
	}
	svid, err := s.host.Identities.ForRehearsal(ctx, service, testIdentityTTL)
	if err != nil {
		return &donav1.TestIdentity{Error: err.Error()}
	}
	return &donav1.TestIdentity{CertificatePem: svid.Cert, KeyPem: svid.Key, BundlePem: svid.Bundle}
}

func (s *releaseTestsServer) RenewTests(ctx context.Context, lease *donav1.TestLease) (*donav1.RenewTestsReply, error) {
	if err := authorizeLease(ctx, lease); err != nil {
		return nil, err
	}
	return &donav1.RenewTestsReply{}, s.c.Rollouts.Tests().Renew(ctx, lease)
}

func (s *releaseTestsServer) ReportTests(ctx context.Context, req *donav1.ReportTestsRequest) (*donav1.ReportTestsReply, error) {
	if err := authorizeLease(ctx, req.Lease); err != nil {
		return nil, err
	}
	return &donav1.ReportTestsReply{}, s.c.Rollouts.Tests().Report(ctx, req.Lease, req.Results)
}
