package identity

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
)

// recoveryName marks a recovery certificate, so that its use is audited as such.
const recoveryName = "local recovery"

// RecoverySVIDs signs a one-minute SVID for id with each CA whose key is in dataDir, and
// with each non-nil given one. They prove access to those keys to the running host,
// which renews one into an audited SVID. The bundle verifies that host.
func RecoverySVIDs(id ID, dataDir string, given ...*CA) ([]*x509svid.SVID, *x509bundle.Bundle, error) {
	keys := keyDir{path: filepath.Join(dataDir, "ca"), trustDomain: id.TrustDomain}
	cas, err := keys.load()
	if err != nil {
		return nil, nil, err
	}
	for _, ca := range given {
		if ca != nil {
			cas[ca.KeyID] = ca
		}
	}
	spiffeID, err := spiffeid.FromString(id.String())
	if err != nil {
		return nil, nil, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	var svids []*x509svid.SVID
	bundle, now := x509bundle.New(spiffeID.TrustDomain()), time.Now()
	for _, ca := range cas {
		for _, c := range ca.chain() {
			bundle.AddX509Authority(c)
		}
		leaf, err := ca.sign(id, key.Public(), now, time.Minute, time.Second, leafOptions{commonName: recoveryName, notBefore: now.Add(-time.Second)})
		if err != nil {
			continue // this CA has expired
		}
		cert, err := x509.ParseCertificate(leaf.Raw)
		if err != nil {
			return nil, nil, err
		}
		svids = append(svids, &x509svid.SVID{ID: spiffeID, PrivateKey: key, Certificates: append([]*x509.Certificate{cert}, ca.intermediates()...)})
	}
	if len(svids) == 0 {
		return nil, nil, fmt.Errorf("%s contains no valid CA; stop the host and use --new-authority", keys.path)
	}
	return svids, bundle, nil
}
