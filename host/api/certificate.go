package api

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/access"
)

// Revocations is the deny list for client certificates.
type Revocations interface {
	// Revoked is called for every request and must not block.
	Revoked(spiffeID string, leaf *x509.Certificate) bool
	// OnChange registers a function to call after the list changes. It calls Revoked.
	OnChange(func())
}

var (
	errExpired   = status.Error(codes.Unauthenticated, "the client certificate has expired; reconnect with a new one")
	errUntrusted = status.Error(codes.Unauthenticated, "the client certificate is no longer trusted; reconnect with a new one")
	errRevoked   = status.Error(codes.Unauthenticated, "the client certificate has been revoked")
)

// ServerTLS requires TLS 1.3 and a client X.509-SVID with one of Dodona's ID paths in
// the trust domain.
func ServerTLS(id Identity, domain spiffeid.TrustDomain) *tls.Config {
	return serverTLS(id, func(peer spiffeid.ID) error {
		_, err := resolve(peer, domain, nil)
		return err
	})
}

// HTTPServerTLS makes the client certificate optional. Its role is checked per
// request, where the response can explain a rejection.
func HTTPServerTLS(id Identity, domain spiffeid.TrustDomain) *tls.Config {
	c := serverTLS(id, spiffeid.MatchMemberOf(domain))
	c.ClientAuth = tls.RequestClientCert
	verify := c.VerifyPeerCertificate
	c.VerifyPeerCertificate = func(certs [][]byte, chains [][]*x509.Certificate) error {
		if len(certs) == 0 {
			return nil
		}
		return verify(certs, chains)
	}
	c.NextProtos = []string{"h2", "http/1.1"}
	return c
}

func serverTLS(id Identity, accept spiffeid.Matcher) *tls.Config {
	c := tlsconfig.MTLSServerConfig(id, id, tlsconfig.AdaptMatcher(accept))
	c.MinVersion = tls.VersionTLS13
	c.SessionTicketsDisabled = true // resumption would skip certificate verification
	return c
}

// resolve gives a verified SPIFFE ID its role.
func resolve(peer spiffeid.ID, domain spiffeid.TrustDomain, roles *access.Mapping) (*caller, error) {
	if peer.TrustDomain() != domain {
		return nil, fmt.Errorf("the peer is not in trust domain %s", domain)
	}
	grant, err := roles.Lookup(peer)
	if err != nil {
		return nil, err
	}
	if grant != nil {
		return &caller{actor: peer.String(), roles: []Role{Role(grant.Role)}, id: grant.ID, scope: grant.Scope, mapped: true}, nil
	}
	id, err := identity.ParseID(peer.String())
	if err != nil {
		return nil, fmt.Errorf("%.200s has no role: add it to identity.roles_file, or else its path %w", peer, err)
	}
	return callerOf(id), nil
}

// accept logs why it rejects a trusted certificate, because a TLS alert cannot say.
func (d *door) accept(peer spiffeid.ID) error {
	_, err := resolve(peer, d.domain, d.roles)
	if err != nil {
		d.warnings.Do(func() { d.log.Warn("rejected a client certificate", "error", err) })
	}
	return err
}

// verify checks a chain against the current time, bundle and deny list.
func (d *door) verify(certs []*x509.Certificate, now time.Time) (spiffeid.ID, error) {
	if !now.Before(certs[0].NotAfter) {
		return spiffeid.ID{}, errExpired
	}
	peer, _, err := x509svid.Verify(certs, d.identity, x509svid.WithTime(now))
	switch {
	case err != nil:
		return peer, errUntrusted
	case d.revoked(peer.String(), certs[0]):
		return peer, errRevoked
	}
	return peer, nil
}

func (d *door) revoked(spiffeID string, leaf *x509.Certificate) bool {
	return d.revocations != nil && d.revocations.Revoked(spiffeID, leaf)
}

// closeRevoked ends the gRPC streams and connections of revoked certificates.
func (d *door) closeRevoked() {
	d.mu.Lock()
	open := slices.Collect(maps.Keys(d.visitors))
	d.mu.Unlock()
	for _, v := range open {
		v.closeIfRevoked()
	}
}

func (v *visitor) closeIfRevoked() {
	if v.door.revoked(v.seat.actor, v.certs[0]) {
		v.look()
	}
}
