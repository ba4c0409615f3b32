// Package identity obtains and renews an application's X.509-SVID, the certificate that
// identifies it to hosts and other workloads. Private keys are generated locally and never
// sent.
//
// Call [NewRotating] and pass the result to dona.WithIdentity or go-spiffe's tlsconfig.
// [Bootstrap] and [Renew] are the single steps. If another program renews the SVID, use
// svidfile.
package identity

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/internal/protocol/versionskew"
	"github.com/dodona-project/dodona/internal/svid"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// An SVID is a certificate with its private key and trust bundle. Do not modify it.
type SVID struct {
	X509   *x509svid.SVID
	Bundle *x509bundle.Bundle

	got time.Time // when it was issued, approximately
}

// ID returns the SPIFFE ID.
func (s *SVID) ID() spiffeid.ID { return s.X509.ID }

// Expires returns the time at which the certificate expires.
func (s *SVID) Expires() time.Time { return s.X509.Certificates[0].NotAfter }

func (s *SVID) expired() bool { return !time.Now().Before(s.Expires()) }

// clockWentBack reports whether the wall clock was set back so far since the SVID was issued
// that a host with the same clock considers it not yet valid.
func (s *SVID) clockWentBack() bool {
	return time.Now().Round(0).Before(s.got.Add(-svid.Backdate))
}

// source returns a Source that always has this SVID.
func (s *SVID) source() Source {
	return struct {
		*x509svid.SVID
		*x509bundle.Bundle
	}{s.X509, s.Bundle}
}

// checkExpiry returns an error that names the expiry, if there was one.
func checkExpiry(s *x509svid.SVID) error {
	if end := s.Certificates[0].NotAfter; !time.Now().Before(end) {
		return fmt.Errorf("the SVID of %s expired at %s", s.ID, end.UTC().Format(time.RFC3339))
	}
	return nil
}

// Source provides the current SVID and trust bundle. It is called for each TLS handshake.
type Source interface {
	x509svid.Source
	x509bundle.Source
}

// ClientTLS returns a TLS 1.3 configuration for mTLS connections to hosts. It presents the
// source's SVID and accepts only a host in the same trust domain.
func ClientTLS(source Source) *tls.Config {
	config := tlsconfig.MTLSClientConfig(source, source, func(id spiffeid.ID, _ [][]*x509.Certificate) error {
		if r, ok := source.(interface{ awaitRecovery() }); ok {
			r.awaitRecovery()
		}
		mine, err := source.GetX509SVID()
		if err == nil {
			err = checkExpiry(mine) // the host's alert would not explain it
		}
		if err != nil {
			return err
		}
		if !isHost(id) || id.TrustDomain() != mine.ID.TrustDomain() {
			return fmt.Errorf("peer %s is not a host in trust domain %s", id, mine.ID.TrustDomain())
		}
		return nil
	})
	config.MinVersion = tls.VersionTLS13
	return config
}

// A Request holds the parameters of [Bootstrap]. Set at most one of Service and Path; with
// neither, you get the identity that the token grants.
type Request struct {
	Token   string // a bootstrap token or a Kubernetes service account token
	Service string // requests spiffe://<trust domain>/svc/<Service>
	Path    string // "<environment>/worker/<id>", "<environment>/checker/<id>", "admin/<name>"
	CAFile  string // PEM trust bundle that verifies the host over TLS; empty = plaintext
}

// Bootstrap gets an SVID for one use of a token, at the first of these bootstrap listeners
// (host:port, separated by commas) that issues one. With Request.CAFile, the token is sent
// over TLS, and only to a verified host. Without it the connection is plaintext, which is
// safe only on loopback.
func Bootstrap(ctx context.Context, address string, req Request) (*SVID, error) {
	return firstSuccess(ctx, attemptsAt(address, func(ctx context.Context, address string) (*SVID, error) {
		return redeem(ctx, address, req, nil, req.CAFile != "")
	}))
}

func redeem(ctx context.Context, address string, req Request, known *SVID, secure bool) (*SVID, error) {
	creds := insecure.NewCredentials()
	if secure {
		config, err := hostTLS(req.CAFile, known)
		if err != nil {
			return nil, err
		}
		creds = credentials.NewTLS(config)
	}
	s, err := issueAt(ctx, address, creds, &donav1.IssueSvidRequest{BootstrapToken: req.Token, Service: req.Service, Path: req.Path})
	if err != nil {
		return nil, fmt.Errorf("bootstrap at %s: %w", address, err)
	}
	return s, nil
}

// within bounds one attempt at one host.
const within = 10 * time.Second

// Renew obtains a new SVID for the source's identity. hosts is a comma-separated list of
// host:port addresses. They are tried in order, and the next attempt starts as soon as one
// fails or has taken 500 ms.
func Renew(ctx context.Context, hosts string, source Source) (*SVID, error) {
	mine, err := source.GetX509SVID()
	if err != nil {
		return nil, err
	}
	return firstSuccess(ctx, attemptsAt(hosts, func(ctx context.Context, address string) (*SVID, error) {
		ctx, cancel := context.WithTimeout(ctx, within)
		defer cancel()
		return renewAt(ctx, address, ClientTLS(source), mine.ID)
	}))
}

func renewAt(ctx context.Context, address string, config *tls.Config, id spiffeid.ID) (*SVID, error) {
	s, err := issueAt(ctx, address, credentials.NewTLS(config), &donav1.IssueSvidRequest{})
	if err == nil && s.ID() != id {
		err = fmt.Errorf("SVID was issued for %s", s.ID())
	}
	if err != nil {
		return nil, fmt.Errorf("renewal at %s: %w", address, err)
	}
	return s, nil
}

func issueAt(ctx context.Context, address string, creds credentials.TransportCredentials, req *donav1.IssueSvidRequest) (*SVID, error) {
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(creds), grpc.WithDisableServiceConfig(), versionskew.DialOption())
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	return issue(ctx, conn, req)
}

// issue makes a key, has it certified, and checks what came back as any peer will.
func issue(ctx context.Context, conn grpc.ClientConnInterface, req *donav1.IssueSvidRequest) (*SVID, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, err
	}
	req.CsrPem = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
	reply, err := donav1.NewIdentityClient(conn).IssueSvid(ctx, req)
	if err != nil {
		return nil, err
	}
	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return parse(reply.CertPem, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8}), reply.BundlePem)
}

// parse joins the parts of an SVID and checks that they belong together.
func parse(cert, key, bundle []byte) (*SVID, error) {
	own, err := x509svid.Parse(cert, key)
	if err != nil {
		return nil, err
	}
	trusted, err := x509bundle.Parse(own.ID.TrustDomain(), bundle)
	if err != nil {
		return nil, err
	}
	if trusted.Empty() {
		return nil, errors.New("the bundle is empty")
	}
	// At its own time: whether it has expired is not the question here.
	if _, _, err := x509svid.Verify(own.Certificates, trusted, x509svid.WithTime(own.Certificates[0].NotAfter)); err != nil {
		return nil, err
	}
	return &SVID{X509: own, Bundle: trusted, got: time.Now()}, nil
}
