package api

import (
	"context"
	"crypto/x509"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"

	"github.com/dodona-project/dodona/host/api/admission"
	"github.com/dodona-project/dodona/host/identity"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// NewBootstrap returns the server where a workload without an identity gets its first
// one for a token. It serves dona.v1.Identity and nothing else, without TLS.
func NewBootstrap(issuer *identity.Issuer, log hclog.Logger) *grpc.Server {
	return newBootstrap(issuer, insecure.NewCredentials(), log)
}

// NewBootstrapTLS is NewBootstrap over TLS with the host's certificate. With
// allowPlaintext, the same port also serves clients that do not use TLS.
func NewBootstrapTLS(issuer *identity.Issuer, id Identity, allowPlaintext bool, log hclog.Logger) *grpc.Server {
	return newBootstrap(issuer, admission.BootstrapTLS(id, allowPlaintext), log)
}

func newBootstrap(issuer *identity.Issuer, creds credentials.TransportCredentials, log hclog.Logger) *grpc.Server {
	server := admission.NewBootstrapServer(creds, log)
	donav1.RegisterIdentityServer(server, &bootstrap{issuer: issuer})
	return server
}

type bootstrap struct {
	donav1.UnimplementedIdentityServer
	issuer *identity.Issuer
}

// IssueSvid redeems a token or, without one, renews the client certificate.
func (b *bootstrap) IssueSvid(ctx context.Context, req *donav1.IssueSvidRequest) (_ *donav1.IssueSvidResponse, err error) {
	var s *identity.SVID
	request := identity.Request{Service: req.Service, Path: req.Path, CSR: req.CsrPem}
	if chain := clientChain(ctx); req.BootstrapToken == "" && len(chain) > 0 {
		s, err = b.issuer.RenewExpired(ctx, chain, request)
	} else {
		s, err = b.issuer.WithToken(ctx, req.BootstrapToken, request)
	}
	if err != nil {
		return nil, err
	}
	return reply(s), nil
}

// clientChain returns the caller's unverified certificates.
func clientChain(ctx context.Context) []*x509.Certificate {
	if p, ok := peer.FromContext(ctx); ok {
		if info, ok := p.AuthInfo.(credentials.TLSInfo); ok {
			return info.State.PeerCertificates
		}
	}
	return nil
}
