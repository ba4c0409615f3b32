package host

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
)

const (
	ownRetry    = time.Second // after a renewal that failed, doubled each time
	ownMaxRetry = time.Minute

	maxUnrecorded = 10_000
)

// own is the identity that a host issues to itself: host/<id>, renewed at half of its
// life. Its key is in memory only. The bundle is the issuer's, always the newest.
type own struct {
	domain     spiffeid.TrustDomain
	durability store.Durability // of the audit entries
	timeout    time.Duration    // for the store, before signing without it
	log        hclog.Logger
	issuer     atomic.Pointer[identity.Issuer]
	hasStore   atomic.Bool // false while the issuer is from identity.OpenOffline
	svid       atomic.Pointer[x509svid.SVID]

	mu         sync.Mutex          // held during a renewal
	unrecorded []*x509.Certificate // signed without the store and not audited yet
}

// issue signs and audits the next SVID, then audits those that were signed offline.
func (o *own) issue(ctx context.Context, csr []byte) (*identity.SVID, error) {
	if !o.hasStore.Load() {
		return nil, store.ErrUnavailable
	}
	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	issuer := o.issuer.Load()
	issued, err := issuer.Own(ctx, csr, o.durability)
	for err == nil && len(o.unrecorded) > 0 && issuer.RecordOwn(ctx, o.unrecorded[0], o.durability) == nil {
		o.unrecorded = o.unrecorded[1:]
	}
	return issued, err
}

func (o *own) renew(ctx context.Context) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return err
	}
	csr := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: request})
	issued, storeErr := o.issue(ctx, csr)
	if storeErr != nil {
		issued, err = o.issuer.Load().OwnOffline(csr)
	}
	if err != nil {
		return err
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	svid, err := x509svid.Parse(issued.Cert, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}))
	if err != nil {
		return err
	}
	if _, _, err := x509svid.Verify(svid.Certificates, o); err != nil {
		return err
	}
	o.svid.Store(svid)
	if storeErr != nil {
		leaf := svid.Certificates[0]
		o.log.Warn("signed the host certificate without the store; it will be audited later", "serial", leaf.SerialNumber.Text(16), "reason", storeErr.Error())
		o.unrecorded = append(o.unrecorded[max(len(o.unrecorded)+1-maxUnrecorded, 0):], leaf)
	}
	return nil
}

// run renews until ctx ends. While that fails, the SVID serves until it expires.
func (o *own) run(ctx context.Context) error {
	for retry := ownRetry; ; {
		leaf := o.svid.Load().Certificates[0]
		wait := time.Until(leaf.NotAfter) / 2 // of what is left: it is valid since before it was issued
		if retry > ownRetry {
			wait = retry
		}
		timer := time.NewTimer(max(wait, 0))
		select {
		case <-ctx.Done():
			timer.Stop()
			return nil
		case <-timer.C:
		}
		if err := o.renew(ctx); err != nil {
			retry = min(2*retry, ownMaxRetry)
			o.log.Error("cannot renew the host identity; using the current one until it expires", "expires", leaf.NotAfter, "again_in", retry, "error", err)
			continue
		}
		retry = ownRetry
	}
}

// GetX509SVID returns the newest SVID.
func (o *own) GetX509SVID() (*x509svid.SVID, error) { return o.svid.Load(), nil }

// GetX509BundleForTrustDomain returns the authorities of the host's own trust domain.
func (o *own) GetX509BundleForTrustDomain(domain spiffeid.TrustDomain) (*x509bundle.Bundle, error) {
	if domain != o.domain {
		return nil, fmt.Errorf("this host has a trust bundle only for %s", o.domain)
	}
	return x509bundle.FromX509Authorities(domain, o.issuer.Load().Bundle()), nil
}
