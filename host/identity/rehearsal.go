package identity

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// IsRehearsal reports whether an ID is that of some service's rehearsal.
func IsRehearsal(id spiffeid.ID) bool {
	service, found := strings.CutPrefix(id.Path(), "/"+string(Rehearsal)+"/")
	return found && limits.Service(service) == nil
}

// ForRehearsal issues the SVID of one rehearsal, with its key. The issuance is audited, but it
// is not in the inventory, which expects an identity to renew.
func (i *Issuer) ForRehearsal(ctx context.Context, service string, ttl time.Duration) (*SVID, error) {
	return i.forOneService(ctx, Rehearsal, service, ttl, "turn off rehearse")
}

// ForProbe is ForRehearsal for the health checks of a TCP service.
func (i *Issuer) ForProbe(ctx context.Context, service string, ttl time.Duration) (*SVID, error) {
	return i.forOneService(ctx, Probe, service, ttl, "give the probe a port")
}

// forOneService issues an SVID that only one service admits. alternative is what a user can do without it.
func (i *Issuer) forOneService(ctx context.Context, kind Kind, service string, ttl time.Duration, alternative string) (*SVID, error) {
	v := i.now.Load()
	if v.signer == nil || v.conflict != "" {
		return nil, errNoSigner
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	id := ID{TrustDomain: i.o.TrustDomain, Kind: kind, Name: service}
	leaf, err := v.signer.Sign(id, key.Public(), i.o.Wall(), ttl, min(ttl/2, i.o.MinTTL))
	if err != nil {
		return nil, err
	}
	bundle, err := i.bundleFor(v, leaf)
	if errors.Is(err, errUntrustedCA) { // its advice is for a workload
		return nil, errors.New("the host's CA is not in its trust bundle; set identity.ca_cert to an intermediate CA from your PKI, or " + alternative)
	}
	if err != nil {
		return nil, err
	}
	external, err := i.externalRoots()
	if err != nil {
		return nil, err
	}
	if err := i.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		return i.o.Audit.Append(tx, audit.HostChain, audit.Entry{Kind: "svid.issue", Actor: i.OwnID().String(), Detail: map[string]string{
			"spiffe_id": id.String(), "serial": hex.EncodeToString(leaf.Serial.Bytes()),
			"not_after_ms": strconv.FormatInt(leaf.NotAfter.UnixMilli(), 10), "via": string(kind),
		}})
	}); err != nil {
		return nil, err
	}
	return &SVID{
		ID: id, Expires: leaf.NotAfter,
		Cert:   append(certPEM(leaf.Raw), certsPEM(v.signer.intermediates())...),
		Key:    pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}),
		Bundle: append(bundle, certsPEM(external)...),
	}, nil
}

// externalRoots returns the trust bundle of the user's own PKI, from which servers may have their SVIDs.
func (i *Issuer) externalRoots() ([]*x509.Certificate, error) {
	if i.o.External == nil {
		return nil, nil
	}
	domain, err := spiffeid.TrustDomainFromString(i.o.TrustDomain)
	if err != nil {
		return nil, err
	}
	trusted, err := i.o.External.GetX509BundleForTrustDomain(domain)
	if err != nil {
		return nil, err
	}
	return trusted.X509Authorities(), nil
}
