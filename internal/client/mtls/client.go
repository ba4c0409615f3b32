// Package mtls secures calls between services, for packages dona and donagrpc. [ClientConfig]
// verifies the service that is called. A [Server] authorizes each call by the list in its [Gate].
package mtls

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

const (
	workloadPrefix = "/svc/"

	// HandshakeTimeout limits a TLS handshake.
	HandshakeTimeout = 10 * time.Second
)

// ClientConfig presents the source's current SVID, and accepts only the ID of the service in the
// same trust domain.
func ClientConfig(source identity.Source, service string) *tls.Config {
	config := tlsconfig.MTLSClientConfig(source, source, func(peer spiffeid.ID, _ [][]*x509.Certificate) error {
		own, err := ownID(source)
		if err != nil {
			return fmt.Errorf("%w: %w", inflight.ErrNoIdentity, err)
		}
		want := own.TrustDomain().IDString() + workloadPrefix + service
		if peer.String() != want {
			return fmt.Errorf("the endpoint's identity is %s, expected %s", peer, want)
		}
		return nil
	})
	config.ServerName = service
	present := config.GetClientCertificate
	// An endpoint that requests no certificate keeps working after the SVID has expired.
	config.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if err := checkSVID(source); err != nil {
			return nil, fmt.Errorf("%w: %w", inflight.ErrNoIdentity, err)
		}
		return present(request)
	}
	return config
}

// IsWorkload reports whether the source has the identity of a service.
func IsWorkload(source identity.Source) (bool, error) {
	id, err := ownID(source)
	return serviceOf(id) != "", err
}

// RejectedCertificate reports whether the endpoint has ended the handshake because of this client's
// certificate. With TLS 1.3, that arrives in place of the first response.
func RejectedCertificate(err error) bool {
	_, peerError, found := strings.Cut(err.Error(), "remote error: tls: ") // crypto/tls exports no type for it
	return found && strings.Contains(peerError, "certificate")
}

// checkSVID rejects an expired SVID, because the peer's alert would not explain the failure.
func checkSVID(source identity.Source) error {
	svid, err := source.GetX509SVID()
	if err != nil {
		return err
	}
	if expiry := svid.Certificates[0].NotAfter; !time.Now().Before(expiry) {
		return fmt.Errorf("the SVID of %s expired at %s", svid.ID, expiry.UTC().Format(time.RFC3339))
	}
	return nil
}

// Explain adds the likely cause to the error of a connection. It uses the text, because gRPC drops the type.
func Explain(err error, service string) error {
	switch {
	case err == nil:
	case strings.Contains(err.Error(), "does not look like a TLS handshake"):
		return fmt.Errorf("this call requires mTLS, but an endpoint of %s serves only plaintext: %w", service, err)
	case strings.Contains(err.Error(), "remote error: tls: bad certificate"):
		return fmt.Errorf("an endpoint of %s has rejected this client's certificate, which may be revoked: %w", service, err)
	}
	return err
}

// serviceOf returns the service of a workload's ID, or "" for any other ID.
func serviceOf(id spiffeid.ID) string {
	service, ok := strings.CutPrefix(id.Path(), workloadPrefix)
	if !ok || strings.Contains(service, "/") {
		return ""
	}
	return service
}
