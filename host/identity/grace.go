package identity

import (
	"context"
	"crypto/x509"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/dodona-project/dodona/host/internal/refusal"
)

// RenewExpired renews a certificate that expired at most Options.RenewGrace ago, or that
// becomes valid within that time because the clock was set back. The caller must have proved
// possession of its key; the chain is verified here.
func (i *Issuer) RenewExpired(ctx context.Context, chain []*x509.Certificate, req Request) (*SVID, error) {
	if i.o.RenewGrace <= 0 {
		return nil, refusal.New(refusal.Denied, "this host does not renew expired certificates, because identity.renew_grace is 0s")
	}
	domain, err := spiffeid.TrustDomainFromString(i.o.TrustDomain)
	if err != nil {
		return nil, err
	}
	leaf, now := chain[0], i.o.Wall()
	validAt := leaf.NotAfter
	if now.Before(validAt) {
		validAt = now
	}
	if now.Before(leaf.NotBefore) {
		validAt = leaf.NotBefore
	}
	peer, _, err := x509svid.Verify(chain, x509bundle.FromX509Authorities(domain, i.Bundle()), x509svid.WithTime(validAt))
	if err != nil {
		return nil, refusal.New(refusal.Denied, "the certificate was not issued by a current CA of this cluster")
	}
	id, err := ParseID(peer.String())
	if err != nil || id.Kind != Service && id.Kind != Worker && id.Kind != Checker || i.isOperator(id) {
		return nil, refusal.New(refusal.Denied, "only workloads, workers and checkers can renew an expired certificate")
	}
	if now.Sub(leaf.NotAfter) > i.o.RenewGrace {
		return nil, refusal.New(refusal.Denied, "the certificate expired at %s, more than identity.renew_grace (%s) ago", leaf.NotAfter.UTC().Format(time.RFC3339), i.o.RenewGrace)
	}
	if leaf.NotBefore.Sub(now) > i.o.RenewGrace {
		return nil, refusal.New(refusal.Denied, "the certificate is not valid until %s, more than identity.renew_grace (%s) from now", leaf.NotBefore.UTC().Format(time.RFC3339), i.o.RenewGrace)
	}
	req.Current = leaf
	return i.renew(ctx, id, req, "grace")
}

// isOperator reports whether id is a person's or manages the cluster, by its path or by a role mapping.
func (i *Issuer) isOperator(id ID) bool {
	byPath := id.Kind == Admin || id.Kind == Person || id.Kind == Host
	return byPath || i.o.MappedToOperator != nil && i.o.MappedToOperator(id)
}
