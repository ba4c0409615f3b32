package workload

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// CheckHandshake rejects an identity that does not fit the hosts. The SDK treats a failed
// handshake as an outage and would retry it forever.
func (w *Workload) CheckHandshake(ctx context.Context, a *cliapp.App) error {
	target, err := a.HostAddress()
	if err != nil {
		return err
	}
	hosts, err := dona.ParseTarget(target)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, cliapp.HandshakeProbeTimeout)
	defer cancel()
	errs := make([]error, len(hosts))
	var probes sync.WaitGroup
	for i, host := range hosts {
		probes.Go(func() { errs[i] = handshakeMismatch(ctx, w, host) })
	}
	probes.Wait()
	if slices.Contains(errs, nil) {
		return nil
	}
	return errs[0]
}

// causedByExpiry reports whether either side's certificate has expired. A renewal fixes that.
func causedByExpiry(own identity.Source, handshake error) bool {
	var invalid x509.CertificateInvalidError
	svid, err := own.GetX509SVID()
	return err != nil || !time.Now().Before(svid.Certificates[0].NotAfter) || errors.As(handshake, &invalid) && invalid.Reason == x509.Expired
}

// handshakeMismatch returns an error only if the host's response proves a
// misconfiguration. An unreachable host is not an error.
func handshakeMismatch(ctx context.Context, w *Workload, host string) (mismatch error) {
	config := &tls.Config{InsecureSkipVerify: true} // the callback below rejects every certificate
	if w.Identity != nil {
		config = identity.ClientTLS(w.Identity)
	}
	config.NextProtos = []string{"h2"}
	verify := config.VerifyPeerCertificate
	config.VerifyPeerCertificate = func(raw [][]byte, chains [][]*x509.Certificate) error {
		if w.Identity == nil {
			mismatch = cliapp.Configf("the host at %s requires mTLS; set --identity or DONA_IDENTITY", host)
		} else if err := verify(raw, chains); err != nil && causedByExpiry(w.Identity, err) {
			return err
		} else if err != nil {
			mismatch = cliapp.Configf("identity %s does not trust the host at %s; check that this cluster issued it: %v", w.Identity.ID(), host, err)
		}
		return mismatch
	}
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", host)
	if err == nil {
		_ = conn.Close()
	}
	if w.Identity != nil && errors.As(err, new(tls.RecordHeaderError)) {
		return cliapp.Configf("the host at %s does not use TLS; unset --identity and DONA_IDENTITY", host)
	}
	return mismatch
}
