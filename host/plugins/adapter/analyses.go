package adapter

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	"github.com/dodona-project/dodona/plugins"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	// identitySlack lets an SVID outlast its rehearsal on a server whose clock is ahead.
	identitySlack = time.Minute
	// maxIdentityTTL covers the longest rehearsal.
	maxIdentityTTL = rehearse.TimeLimit + rehearse.MaxWarmup + 2*identitySlack
)

// Analyses carries calls to analysis plugins, and gives the built-in rehearsal its SVID. It adds the
// key to a copy of the request as that is sent, so nothing else in the host can store or log it.
type Analyses struct {
	*plugins.Host
	issuer *identity.Issuer
}

// NewAnalyses returns the analysis plugins of p. issuer is nil if the host issues no identities.
func NewAnalyses(p *plugins.Host, issuer *identity.Issuer) *Analyses {
	return &Analyses{Host: p, issuer: issuer}
}

// Call is [plugins.Host.Call].
func (a *Analyses) Call(ctx context.Context, id plugins.ID, in plugins.Instance, method string, do func(context.Context, grpc.ClientConnInterface) error) (plugins.Identity, error) {
	return a.CallWithin(ctx, 0, id, in, method, do)
}

// CallWithin is [plugins.Host.CallWithin].
func (a *Analyses) CallWithin(ctx context.Context, within time.Duration, id plugins.ID, in plugins.Instance, method string, do func(context.Context, grpc.ClientConnInterface) error) (plugins.Identity, error) {
	if !a.isBuiltInRehearsal(id) {
		return a.Host.CallWithin(ctx, within, id, in, method, do)
	}
	return a.Host.CallWithin(ctx, within, id, in, method, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		return do(ctx, rehearsalConn{conn, a.issuer})
	})
}

// isBuiltInRehearsal is false for a user's plugin of that name. While a host runs, no other plugin
// can replace a built-in one.
func (a *Analyses) isBuiltInRehearsal(id plugins.ID) bool {
	if id != (plugins.ID{Kind: plugins.KindAnalysis, Name: rehearse.Provider}) {
		return false
	}
	status, err := a.Status(id.Kind, id.Name)
	return err == nil && status.Source == string(plugins.SourceBuiltin)
}

// rehearsalConn is a connection to the built-in rehearsal.
type rehearsalConn struct {
	grpc.ClientConnInterface
	issuer *identity.Issuer
}

func (c rehearsalConn) Invoke(ctx context.Context, method string, args, reply any, options ...grpc.CallOption) error {
	if req, ok := args.(*pluginv1.EvaluateRequest); ok && len(req.GetRehearsal().GetMtlsAddresses()) > 0 {
		req = proto.CloneOf(req)
		req.Rehearsal.Identity = c.issue(ctx, req.Service)
		args = req
	}
	return c.ClientConnInterface.Invoke(ctx, method, args, reply, options...)
}

// issue returns an SVID that lasts as long as the call.
func (c rehearsalConn) issue(ctx context.Context, service string) *pluginv1.RehearsalIdentity {
	if c.issuer == nil {
		return &pluginv1.RehearsalIdentity{Error: "the host issues no identities; set bootstrap.listen, or turn off rehearse"}
	}
	ttl := maxIdentityTTL
	if deadline, found := ctx.Deadline(); found {
		ttl = min(ttl, time.Until(deadline)+identitySlack)
	}
	svid, err := c.issuer.ForRehearsal(ctx, service, ttl)
	if err != nil {
		return &pluginv1.RehearsalIdentity{Error: err.Error()}
	}
	return &pluginv1.RehearsalIdentity{CertificatePem: svid.Cert, KeyPem: svid.Key, BundlePem: svid.Bundle}
}
