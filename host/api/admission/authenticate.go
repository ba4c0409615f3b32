package admission

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/api/rpcstatus"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/identity/access"
	"github.com/dodona-project/dodona/internal/protocol/versionskew"
)

// Client is the result of authentication.
type Client struct {
	*authz.Caller
	Invalidated context.Context // cancelled with a status when the credential stops being valid; may be nil
	address     string          // without the port
	version     string          // as the client states it; may be empty
}

// ErrNoCredential rejects an HTTP request that has no usable credential.
var ErrNoCredential = status.Error(codes.Unauthenticated, "an API token or a client certificate from the host's trust domain is required")

// tokenLookups limits the store reads that one address can cause with unknown tokens.
var tokenLookups = Rule{Rate: 50, Burst: 500}

var (
	anonymousRoles  = []authz.Role{authz.Workload, authz.Worker, authz.Checker, authz.Admin}
	devCaller       = &authz.Caller{Actor: authz.DevActor, Roles: anonymousRoles}
	plaintextCaller = &authz.Caller{Actor: authz.PlaintextActor, Roles: anonymousRoles}
)

// anonymous returns the caller without a credential, or nil if one is required.
func (g *Guard) anonymous() *authz.Caller {
	switch {
	case g.opts.Dev:
		return devCaller
	case g.opts.Plaintext:
		return plaintextCaller
	}
	return nil
}

// authenticateGRPC authenticates a gRPC call by its connection's certificate.
func (g *Guard) authenticateGRPC(ctx context.Context) (Client, error) {
	c := Client{Caller: g.anonymous()}
	if stated := metadata.ValueFromIncomingContext(ctx, versionskew.Key); len(stated) > 0 {
		c.version = stated[0]
	}
	if p, ok := peer.FromContext(ctx); ok {
		if conn, ok := p.AuthInfo.(*peerConn); ok {
			if err := conn.checkValid(time.Now()); err != nil {
				return c, err
			}
			c.address = conn.key.address
			if conn.certs != nil {
				c.Caller, c.Invalidated = conn.caller, conn.invalidated
			}
		}
	}
	if c.Caller == nil {
		return c, status.Error(codes.Unauthenticated, "the caller has no identity")
	}
	return c, nil
}

// Authenticate identifies the sender of an HTTP request. An API token takes precedence
// over a certificate. A host with mTLS accepts tokens only over TLS.
func (g *Guard) Authenticate(r *http.Request) (c Client, err error) {
	c.address, _, _ = net.SplitHostPort(r.RemoteAddr)
	c.version = r.Header.Get(versionskew.Key)
	scheme, text, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	text = strings.TrimSpace(text)
	switch {
	case r.TLS == nil && g.anonymous() == nil:
		err = ErrNoCredential
	case strings.EqualFold(scheme, "Bearer") && access.IsToken(text):
		c.Caller, err = g.tokenCaller(r.Context(), text, c.address)
	case g.anonymous() != nil:
		c.Caller = g.anonymous()
	case len(r.TLS.PeerCertificates) == 0:
		err = ErrNoCredential
	default:
		c.Caller, err = g.certificateCaller(r)
	}
	return c, err
}

// certificateCaller verifies the chain, which the handshake does not do on this listener.
func (g *Guard) certificateCaller(r *http.Request) (*authz.Caller, error) {
	peer, err := g.conns.verify(r.TLS.PeerCertificates, time.Now())
	if errors.Is(err, errUntrusted) {
		return nil, ErrNoCredential
	}
	if err != nil {
		return nil, err
	}
	c, err := authz.Resolve(peer, g.opts.TrustDomain, g.opts.Roles)
	if err != nil {
		return nil, status.Error(codes.Unauthenticated, err.Error())
	}
	c.Leaf = r.TLS.PeerCertificates[0]
	return c, nil
}

func (g *Guard) tokenCaller(ctx context.Context, text, address string) (*authz.Caller, error) {
	ctx, cancel := context.WithTimeout(ctx, DefaultTimeout)
	defer cancel()
	token, err := g.opts.Tokens.Verify(ctx, text, func() error {
		if wait := g.lookups.take("", address, tokenLookups); wait > 0 {
			return rateLimitError(tokenLookups, wait)
		}
		return nil
	})
	switch {
	case errors.Is(err, access.ErrInvalidToken):
		return nil, status.Error(codes.Unauthenticated, err.Error())
	case err != nil:
		return nil, rpcstatus.FromError(g.opts.Logger, "verify an API token", err)
	}
	return &authz.Caller{Actor: identity.APITokenActor(token), Roles: []authz.Role{authz.Role(token.Role)}, Scope: token.Services,
		Token: true, Public: token.Role == access.Evaluator && !token.ServerFlags}, nil
}

// WatchCredential returns a context that is cancelled when the request ends or its
// credential stops being valid.
func (g *Guard) WatchCredential(r *http.Request) context.Context {
	ctx, cancel := context.WithCancelCause(r.Context())
	r = r.Clone(ctx) // the handler modifies the original's headers
	go func() {
		defer cancel(nil)
		tick := time.NewTicker(access.Recheck)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
				if _, err := g.Authenticate(r); err != nil {
					cancel(err)
				}
			}
		}
	}()
	return ctx
}

// renewingCaller undoes the role mapping. A caller may renew the ID in its certificate,
// but must not obtain a certificate for the ID that it is mapped to.
func renewingCaller(c *authz.Caller) (*authz.Caller, error) {
	if !c.Mapped {
		return c, nil
	}
	id, err := identity.ParseID(c.Actor)
	if err != nil {
		return nil, status.Error(codes.PermissionDenied, "this identity comes from another PKI; renew it with its issuer")
	}
	own := authz.NewCaller(id)
	own.Leaf = c.Leaf
	return own, nil
}
