package api

import (
	"context"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/identity/access"
)

// accessServer serves dona.v1.Access.
type accessServer struct {
	donav1.UnimplementedAccessServer
	tokens *access.Tokens
}

// CreateApiToken returns the only copy of a new token's secret.
func (s *accessServer) CreateApiToken(ctx context.Context, req *donav1.CreateApiTokenRequest) (*donav1.CreateApiTokenReply, error) {
	return s.tokens.Create(ctx, actor(ctx), req)
}

// ListApiTokens lists the valid tokens.
func (s *accessServer) ListApiTokens(ctx context.Context, _ *donav1.ListApiTokensRequest) (*donav1.ListApiTokensReply, error) {
	tokens, err := s.tokens.List(ctx)
	return &donav1.ListApiTokensReply{Tokens: tokens}, err
}

// RevokeApiToken deletes a token.
func (s *accessServer) RevokeApiToken(ctx context.Context, req *donav1.RevokeApiTokenRequest) (*donav1.RevokeApiTokenReply, error) {
	return &donav1.RevokeApiTokenReply{}, s.tokens.Revoke(ctx, actor(ctx), req.Id)
}

// GetCaller describes the caller.
func (s *accessServer) GetCaller(ctx context.Context, _ *donav1.GetCallerRequest) (*donav1.Caller, error) {
	c := authz.FromContext(ctx)
	reply := &donav1.Caller{Actor: c.Actor, Services: c.Scope}
	if own := c.Service(); own != "" {
		reply.Services = []string{own}
	}
	for _, role := range c.Roles {
		reply.Roles = append(reply.Roles, string(role))
	}
	return reply, nil
}
