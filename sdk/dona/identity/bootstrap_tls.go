package identity

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"strings"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/svid"
	"github.com/dodona-project/dodona/internal/text/secretfile"
)

// hostTLS accepts a server with a host SVID from one of the CAs in caFile or in the bundle
// of known, an earlier SVID, which may be newer than the file. Either may be absent.
func hostTLS(caFile string, known *SVID) (*tls.Config, error) {
	roots, err := readRoots(caFile)
	if known != nil {
		roots = append(roots, known.Bundle.X509Authorities()...) // enough even if the file is gone
	} else if err != nil {
		return nil, err
	}
	config := tlsconfig.TLSClientConfig(roots, func(id spiffeid.ID, _ [][]*x509.Certificate) error {
		if !isHost(id) {
			return fmt.Errorf("peer %s is not a host", id)
		}
		return nil
	})
	config.MinVersion = tls.VersionTLS13
	return config, nil
}

func readRoots(caFile string) (anyDomain, error) {
	if caFile == "" {
		return nil, nil
	}
	text, err := secretfile.ReadPublic(caFile, 1<<20)
	if err != nil {
		return nil, fmt.Errorf("CA file: %w", err)
	}
	bundle, err := x509bundle.Parse(spiffeid.TrustDomain{}, text)
	if err != nil || bundle.Empty() {
		return nil, fmt.Errorf("CA file %s must contain PEM certificates, such as an identity's bundle.pem", caFile)
	}
	return bundle.X509Authorities(), nil
}

// findBootstrap returns the address of a host's bootstrap listener. The host's certificate
// advertises the port, and TLS 1.3 shows it before the client has to authenticate.
func findBootstrap(ctx context.Context, host string, config *tls.Config) (string, error) {
	name, apiPort, err := net.SplitHostPort(host)
	if err != nil {
		return "", err
	}
	config = config.Clone()
	config.NextProtos = []string{"h2"}
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", host)
	if err != nil {
		return "", status.Errorf(codes.Unavailable, "find the bootstrap listener of %s: %v", host, err)
	}
	defer func() { _ = conn.Close() }()
	port := svid.BootstrapPort(conn.(*tls.Conn).ConnectionState().PeerCertificates[0])
	if port == "" && apiPort == "7600" {
		port = "7601" // the defaults
	}
	if port == "" {
		return "", fmt.Errorf("the host at %s does not advertise its bootstrap listener; set DONA_BOOTSTRAP", host)
	}
	return net.JoinHostPort(name, port), nil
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
