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

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

const (
	workloadPrefix = "/svc/"

	// HandshakeTimeout limits a TLS handshake.
	HandshakeTimeout = 10 * time.Second
)

// ClientConfig presents the source's current SVID, and accepts only the ID of the service in the
// same trust domain. It accepts no expired certificate.
func ClientConfig(source identity.Source, service string) *tls.Config {
	return Grace{}.ClientConfig(source, service)
}

// ClientConfig is the function of that name for a caller that outlasts an outage.
func (g Grace) ClientConfig(source identity.Source, service string) *tls.Config {
	return &tls.Config{
		ServerName:         service,
		MinVersion:         tls.VersionTLS12,
		InsecureSkipVerify: true, // VerifyPeerCertificate checks the chain and the SPIFFE ID instead
		VerifyPeerCertificate: func(raw [][]byte, _ [][]*x509.Certificate) error {
			return g.verifyEndpoint(raw, source, service)
		},
		// An endpoint that requests no certificate keeps working after the SVID has expired.
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			certificate, err := ownCertificate(source)
			if err != nil {
				return nil, fmt.Errorf("%w: %w", inflight.ErrNoIdentity, err)
			}
			return certificate, nil
		},
	}
}

func (g Grace) verifyEndpoint(raw [][]byte, source identity.Source, service string) error {
	var chain []*x509.Certificate // crypto/tls rejects an empty one
	for _, der := range raw {
		certificate, err := x509.ParseCertificate(der)
		if err != nil {
			return err
		}
		chain = append(chain, certificate)
	}
	peer, err := g.verify(chain, source)
	if err != nil {
		return err
	}
	own, err := ownID(source)
	if err != nil {
		return fmt.Errorf("%w: %w", inflight.ErrNoIdentity, err)
	}
	want := own.TrustDomain().IDString() + workloadPrefix + service
	if peer.String() != want {
		return fmt.Errorf("the endpoint's identity is %s, expected %s", peer, want)
	}
	return nil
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

// BlameOwnSVID adds [inflight.ErrNoIdentity] to an error if an endpoint has rejected this client's
// certificate after its expiry. Only the endpoint can decide that, and its alert gives no reason.
func BlameOwnSVID(err error, source identity.Source) error {
	if err == nil || source == nil || !RejectedCertificate(err) {
		return err
	}
	if expired := checkSVID(source); expired != nil {
		return fmt.Errorf("%w: %w: %w", inflight.ErrNoIdentity, expired, err)
	}
	return err
}

// Explain adds the likely cause to the error of a connection. It uses the text, because gRPC drops the type.
func Explain(err error, service string) error {
	switch {
	case err == nil, inflight.Exhausted(err):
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
