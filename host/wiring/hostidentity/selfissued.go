package hostidentity

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/process/backoff"
)

const (
	minRenewRetry = time.Second // doubled after each failed renewal
	maxRenewRetry = time.Minute

	// clockSlack is how far the clock may go back without a renewal. Certificates are backdated by more.
	clockSlack = 10 * time.Second

	maxUnrecorded = 10_000
)

// selfIssued is the SVID that a host issues to itself, host/<id>. It is renewed at half its
// lifetime, and its key exists only in memory. The bundle is always the issuer's current one.
type selfIssued struct {
	domain     spiffeid.TrustDomain
	durability store.Durability // of the audit entries
	timeout    time.Duration    // for the store, before signing without it
	log        hclog.Logger
	wall       func() time.Time
	issuer     atomic.Pointer[identity.Issuer]
	hasStore   atomic.Bool // false while the issuer is from identity.OpenOffline
	svid       atomic.Pointer[x509svid.SVID]
	issuedMS   atomic.Int64 // by the wall clock, just before svid was signed

	mu         sync.Mutex          // held during a renewal
	unrecorded []*x509.Certificate // signed without the store and not audited yet
}

// issue signs and audits the next SVID, then audits those that were signed offline.
func (s *selfIssued) issue(ctx context.Context, csr []byte) (*identity.SVID, error) {
	if !s.hasStore.Load() {
		return nil, store.ErrUnavailable
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	issuer := s.issuer.Load()
	issued, err := issuer.Own(ctx, csr, s.durability)
	for err == nil && len(s.unrecorded) > 0 && issuer.RecordOwn(ctx, s.unrecorded[0], s.durability) == nil {
		s.unrecorded = s.unrecorded[1:]
	}
	return issued, err
}

func (s *selfIssued) renew(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	key, csr, err := newKeyAndCSR()
	if err != nil {
		return err
	}
	began := s.wall()
	issued, storeErr := s.issue(ctx, csr)
	if storeErr != nil {
		issued, err = s.issuer.Load().OwnOffline(csr)
	}
	if err != nil {
		return err
	}
	svid, err := x509svid.Parse(issued.Cert, key)
	if err != nil {
		return err
	}
	if _, _, err := x509svid.Verify(svid.Certificates, s, x509svid.WithTime(s.wall())); err != nil {
		return err
	}
	s.svid.Store(svid)
	s.issuedMS.Store(began.UnixMilli())
	if storeErr != nil {
		leaf := svid.Certificates[0]
		s.log.Warn("signed the host certificate without the store; it will be audited later", "serial", leaf.SerialNumber.Text(16), "reason", storeErr.Error())
		s.unrecorded = append(s.unrecorded[max(len(s.unrecorded)+1-maxUnrecorded, 0):], leaf)
	}
	return nil
}

// due reports whether the SVID is past half of its lifetime, or the clock was set back to
// before its issuance.
func (s *selfIssued) due() bool {
	now, leaf := s.wall(), s.svid.Load().Certificates[0]
	issued := time.UnixMilli(s.issuedMS.Load())
	halfway := issued.Add(leaf.NotAfter.Sub(issued) / 2)
	return !now.Before(halfway) || now.Before(issued.Add(-clockSlack))
}

// run renews the SVID until ctx ends. If renewals fail, it stays in use until it expires.
// It polls, because timers do not follow a step of the wall clock or a suspend.
func (s *selfIssued) run(ctx context.Context) error {
	retry := minRenewRetry
	for wait := s.pollInterval(); backoff.Sleep(ctx, wait) == nil; {
		var err error
		if s.due() {
			err = s.renew(ctx)
		}
		if err == nil {
			retry, wait = minRenewRetry, s.pollInterval()
			continue
		}
		retry = backoff.Double(retry, minRenewRetry, maxRenewRetry)
		wait = retry
		s.log.Error("cannot renew the host identity; using the current one until it expires", "expires", s.svid.Load().Certificates[0].NotAfter, "again_in", retry, "error", err)
	}
	return nil
}

// pollInterval is a second, or less for a very short lifetime.
func (s *selfIssued) pollInterval() time.Duration {
	lifetime := s.svid.Load().Certificates[0].NotAfter.Sub(time.UnixMilli(s.issuedMS.Load()))
	return min(max(lifetime/20, 50*time.Millisecond), time.Second)
}

// GetX509SVID returns the newest SVID.
func (s *selfIssued) GetX509SVID() (*x509svid.SVID, error) { return s.svid.Load(), nil }

// GetX509BundleForTrustDomain returns the CAs of the host's own trust domain.
func (s *selfIssued) GetX509BundleForTrustDomain(domain spiffeid.TrustDomain) (*x509bundle.Bundle, error) {
	if domain != s.domain {
		return nil, fmt.Errorf("this host has a trust bundle only for %s", s.domain)
	}
	return x509bundle.FromX509Authorities(domain, s.issuer.Load().Bundle()), nil
}

// newKeyAndCSR generates a private key and a certificate request for it, both in PEM.
func newKeyAndCSR() (keyPEM, csrPEM []byte, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}), nil
}
