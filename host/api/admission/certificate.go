package admission

import (
	"crypto/tls"
	"crypto/x509"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/api/rpcstatus"
	"github.com/dodona-project/dodona/internal/protocol"
)

// Reasons to reject a call on an open connection, or to cancel its streams.
var (
	ErrExpired   = rpcstatus.Error(codes.Unauthenticated, protocol.StaleCertificate, "the client certificate has expired; reconnect with a new one")
	errUntrusted = rpcstatus.Error(codes.Unauthenticated, protocol.StaleCertificate, "the client certificate is no longer trusted; reconnect with a new one")
	ErrRevoked   = rpcstatus.Error(codes.Unauthenticated, protocol.Revoked, "the client certificate has been revoked")
)

// ServerTLS requires TLS 1.3 and a client X.509-SVID with one of Dodona's ID paths in
// the trust domain.
func ServerTLS(id Identity, domain spiffeid.TrustDomain) *tls.Config {
	return serverTLS(id, func(peer spiffeid.ID) error {
		_, err := authz.Resolve(peer, domain, nil)
		return err
	})
}

// HTTPServerTLS makes the client certificate optional. The handshake accepts any, so
// that a token works beside an unrelated one; Guard.Authenticate verifies it per request.
func HTTPServerTLS(id Identity, domain spiffeid.TrustDomain) *tls.Config {
	c := tlsconfig.TLSServerConfig(id)
	c.MinVersion, c.SessionTicketsDisabled = tls.VersionTLS13, true
	c.ClientAuth = tls.RequestClientCert
	c.NextProtos = []string{"h2", "http/1.1"}
	template := c.Clone()
	// Unless the request names the current CAs, a browser offers every certificate it has.
	c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		bundle, err := id.GetX509BundleForTrustDomain(domain)
		if err != nil {
			return nil, err
		}
		current := template.Clone()
		current.ClientCAs = x509.NewCertPool()
		for _, ca := range bundle.X509Authorities() {
			current.ClientCAs.AddCert(ca)
		}
		return current, nil
	}
	return c
}

func serverTLS(id Identity, accept spiffeid.Matcher) *tls.Config {
	c := tlsconfig.MTLSServerConfig(id, id, tlsconfig.AdaptMatcher(accept))
	c.MinVersion = tls.VersionTLS13
	c.SessionTicketsDisabled = true // resumption would skip certificate verification
	return c
}

// accept logs why it rejects a trusted certificate, because a TLS alert carries no text.
func (g *connGate) accept(peer spiffeid.ID) error {
	_, err := authz.Resolve(peer, g.opts.TrustDomain, g.opts.Roles)
	if err != nil {
		g.warnings.Do(func() { g.opts.Logger.Warn("rejected a client certificate", "error", err) })
	}
	return err
}

// verify checks a chain against the current time, bundle and deny list.
func (g *connGate) verify(certs []*x509.Certificate, now time.Time) (spiffeid.ID, error) {
	if !now.Before(certs[0].NotAfter) {
		return spiffeid.ID{}, ErrExpired
	}
	peer, _, err := x509svid.Verify(certs, g.opts.Identity, x509svid.WithTime(now))
	switch {
	case err != nil:
		return peer, errUntrusted
	case g.revoked(peer.String(), certs[0]):
		return peer, ErrRevoked
	}
	return peer, nil
}

func (g *connGate) revoked(spiffeID string, leaf *x509.Certificate) bool {
	return g.opts.Revocations != nil && g.opts.Revocations.Revoked(spiffeID, leaf)
}
