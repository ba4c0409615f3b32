package api

import (
	"context"

	"github.com/dodona-project/dodona/host/store/replication"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// ListTokens lists the bootstrap tokens that can still be redeemed.
func (s *HostAdmin) ListTokens(ctx context.Context, _ *donav1.ListTokensRequest) (*donav1.ListTokensReply, error) {
	issuer, err := s.issuer()
	if err != nil {
		return nil, err
	}
	return issuer.ListTokens(ctx)
}

// ListIdentities lists issued and revoked identities.
func (s *HostAdmin) ListIdentities(ctx context.Context, _ *donav1.ListIdentitiesRequest) (*donav1.ListIdentitiesReply, error) {
	issuer, err := s.issuer()
	if err != nil {
		return nil, err
	}
	return issuer.ListIdentities(ctx)
}

// RevokeIdentity blocks a SPIFFE ID and its admin API tokens on every host.
func (s *HostAdmin) RevokeIdentity(ctx context.Context, req *donav1.RevokeIdentityRequest) (*donav1.IdentityInfo, error) {
	issuer, err := s.issuer()
	if err != nil {
		return nil, err
	}
	ctx = replication.Optional(ctx) // after a failover, the hosts restore it from their copies of the rules
	info, err := issuer.Revoke(ctx, actor(ctx), req.SpiffeId, req.Reason)
	if err != nil {
		return nil, err
	}
	return info, s.tokens.RevokeCreatedBy(ctx, actor(ctx), info.SpiffeId)
}

// ReinstateIdentity lets a revoked SPIFFE ID enroll again.
func (s *HostAdmin) ReinstateIdentity(ctx context.Context, req *donav1.ReinstateIdentityRequest) (*donav1.IdentityInfo, error) {
	issuer, err := s.issuer()
	if err != nil {
		return nil, err
	}
	return issuer.Reinstate(ctx, actor(ctx), req.SpiffeId)
}
