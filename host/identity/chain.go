package identity

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const maxChain = 8

// parseChain reads a CA certificate followed by its issuers. It skips other PEM blocks.
func parseChain(text []byte) (chain []*x509.Certificate, err error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		switch n := len(chain); {
		case err != nil:
			return nil, errors.New("has a malformed certificate")
		case n == maxChain:
			return nil, fmt.Errorf("has more than %d certificates", maxChain)
		case n > 0 && chain[n-1].CheckSignatureFrom(cert) != nil:
			return nil, fmt.Errorf("has a broken chain: certificate %d did not sign certificate %d; list the signing CA first and the root last", n+1, n)
		}
		chain = append(chain, cert)
	}
	if len(chain) == 0 {
		return nil, errors.New("has no CERTIFICATE PEM block")
	}
	return chain, nil
}

// chain returns the CA's certificate and its issuers. The last is the trust anchor.
func (ca *CA) chain() []*x509.Certificate {
	if ca.issuers == nil {
		return []*x509.Certificate{ca.Certificate}
	}
	return append([]*x509.Certificate{ca.Certificate}, *ca.issuers...)
}

// intermediates are sent along with each SVID.
func (ca *CA) intermediates() []*x509.Certificate {
	chain := ca.chain()
	return chain[:len(chain)-1]
}

// notAfter is when the first certificate of the chain expires.
func (ca *CA) notAfter() time.Time {
	return slices.MinFunc(ca.chain(), func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
}

func (ca *CA) record(state statev1.Authority_State, now time.Time) *statev1.Authority {
	a := &statev1.Authority{KeyId: ca.KeyID, Certificate: ca.Certificate.Raw, State: state, SinceMs: now.UnixMilli()}
	for _, issuer := range ca.chain()[1:] {
		a.Chain = append(a.Chain, issuer.Raw)
	}
	return a
}

// trustAnchor returns the certificate that represents a stored CA in bundles.
func trustAnchor(trustDomain string, a *statev1.Authority) (*x509.Certificate, error) {
	cert, err := parseAuthority(trustDomain, a.GetCertificate())
	if chain := a.GetChain(); err == nil && len(chain) > 0 {
		return x509.ParseCertificate(chain[len(chain)-1])
	}
	return cert, err
}

// sameRoot reports whether two CAs have trust anchors with the same name and key, so that
// a client that trusts one also trusts the other.
func sameRoot(a, b *statev1.Authority) bool {
	root := func(ca *statev1.Authority) (*x509.Certificate, error) {
		chain := append([][]byte{ca.GetCertificate()}, ca.GetChain()...)
		return x509.ParseCertificate(chain[len(chain)-1])
	}
	x, errA := root(a)
	y, errB := root(b)
	return errA == nil && errB == nil && keyID(x) == keyID(y) && bytes.Equal(x.RawSubject, y.RawSubject)
}

// substitute returns identity.ca_cert if it is a new intermediate under the root of the
// active CA, or nil. It signs in that CA's place. The record does not change, so hosts
// that still have the previous intermediate keep working.
func (i *Issuer) substitute(record *statev1.Authorities) *CA {
	g := i.o.Given
	if g == nil || len(g.intermediates()) == 0 || hasCA(record, g.KeyID) || slices.Contains(record.GetRemoved(), g.KeyID) ||
		!sameRoot(g.record(active, time.Time{}), in(record, active)) {
		return nil
	}
	return g
}

var errUntrustedCA = refusal.New(refusal.Precondition, "this host does not issue identities, because its CA is not in its trust bundle; get the identity from your own PKI, or set identity.ca_cert to an intermediate CA from it")

// bundleFor returns the bundle to send with a new SVID. It rejects an SVID that this
// host would not accept, because the caller would replace a working identity with it.
func (i *Issuer) bundleFor(v *view, leaf *Leaf) ([]byte, error) {
	cert, err := x509.ParseCertificate(leaf.Raw)
	if err != nil {
		return nil, err
	}
	chain := append([]*x509.Certificate{cert}, v.signer.intermediates()...)
	if err := verifyChain(chain, v.bundle, leaf.NotAfter); err != nil {
		return nil, refusal.New(refusal.Precondition, "the CA cannot sign this SVID; check its name and usage constraints: %v", err)
	}
	if i.o.External == nil {
		return certsPEM(v.bundle), nil
	}
	host, err := i.o.External.GetX509SVID()
	if err != nil {
		return nil, err
	}
	trusted, err := i.o.External.GetX509BundleForTrustDomain(host.ID.TrustDomain())
	if err != nil {
		return nil, err
	}
	if verifyChain(chain, trusted.X509Authorities(), leaf.NotAfter) != nil {
		return nil, errUntrustedCA
	}
	if verifyChain(host.Certificates, v.bundle, i.o.Wall()) != nil { // the caller must be able to verify the host
		return certsPEM(appendNew(trusted.X509Authorities(), v.bundle...)), nil //nolint:nilerr // the error only selects the bundle
	}
	return certsPEM(v.bundle), nil
}

func verifyChain(chain, roots []*x509.Certificate, at time.Time) error {
	_, err := chain[0].Verify(x509.VerifyOptions{
		Roots: certPool(roots), Intermediates: certPool(chain[1:]), CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	return err
}

func appendNew(certs []*x509.Certificate, more ...*x509.Certificate) []*x509.Certificate {
	for _, c := range more {
		if !slices.ContainsFunc(certs, c.Equal) {
			certs = append(certs, c)
		}
	}
	return certs
}

func certPool(certs []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certs {
		pool.AddCert(c)
	}
	return pool
}

func certsPEM(certs []*x509.Certificate) (text []byte) {
	for _, c := range certs {
		text = append(text, certPEM(c.Raw)...)
	}
	return text
}
