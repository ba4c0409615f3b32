package identity

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/sdk/shared/secretfile"
)

// bootstrapCredentials accepts a server with a host SVID from one of the CAs in caFile or
// in known, the bundle of an earlier SVID, which may be newer than the file. Without
// caFile the connection is plaintext.
func bootstrapCredentials(caFile string, known *x509bundle.Bundle) (credentials.TransportCredentials, error) {
	if caFile == "" {
		return insecure.NewCredentials(), nil
	}
	text, err := secretfile.ReadPublic(caFile, 1<<20)
	if err != nil {
		return nil, fmt.Errorf("CA file: %w", err)
	}
	bundle, err := x509bundle.Parse(spiffeid.TrustDomain{}, text)
	if err != nil || bundle.Empty() {
		return nil, fmt.Errorf("CA file %s must contain PEM certificates, such as an identity's bundle.pem", caFile)
	}
	roots := anyDomain(bundle.X509Authorities())
	if known != nil {
		roots = append(roots, known.X509Authorities()...)
	}
	config := tlsconfig.TLSClientConfig(roots, func(id spiffeid.ID, _ [][]*x509.Certificate) error {
		if !isHost(id) {
			return fmt.Errorf("peer %s is not a host", id)
		}
		return nil
	})
	config.MinVersion = tls.VersionTLS13
	return credentials.NewTLS(config), nil
}

func isHost(id spiffeid.ID) bool {
	name, ok := strings.CutPrefix(id.Path(), "/host/")
	return ok && !strings.Contains(name, "/")
}

// anyDomain is the bundle of a client that does not know its trust domain yet.
type anyDomain []*x509.Certificate

func (roots anyDomain) GetX509BundleForTrustDomain(domain spiffeid.TrustDomain) (*x509bundle.Bundle, error) {
	return x509bundle.FromX509Authorities(domain, roots), nil
}
