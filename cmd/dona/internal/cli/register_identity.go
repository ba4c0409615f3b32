package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// handshakeProbeTimeout is the longest that an unreachable host delays startup.
const handshakeProbeTimeout = 2 * time.Second

// checkRegisterIdentity rejects an identity that cannot register the service. The SDK
// treats a failed handshake as an outage and would retry it forever.
func (a *app) checkRegisterIdentity(ctx context.Context, w *workload, service string) error {
	if w.identity != nil && w.service != service {
		return configuration("identity %s cannot register endpoints of %s; use one issued with a token from \"dona svid token create --service %[2]s\"", w.identity.ID(), service)
	}
	target, err := a.hostAddress()
	if err != nil {
		return err
	}
	hosts, err := dona.ParseTarget(target)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeProbeTimeout)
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
func handshakeMismatch(ctx context.Context, w *workload, host string) (mismatch error) {
	config := &tls.Config{InsecureSkipVerify: true} // the callback below rejects every certificate
	if w.identity != nil {
		config = identity.ClientTLS(w.identity)
	}
	config.NextProtos = []string{"h2"}
	verify := config.VerifyPeerCertificate
	config.VerifyPeerCertificate = func(raw [][]byte, chains [][]*x509.Certificate) error {
		if w.identity == nil {
			mismatch = configuration("the host at %s requires mTLS; set --identity or DONA_IDENTITY", host)
		} else if err := verify(raw, chains); err != nil && causedByExpiry(w.identity, err) {
			return err
		} else if err != nil {
			mismatch = configuration("identity %s does not trust the host at %s; check that this cluster issued it: %v", w.identity.ID(), host, err)
		}
		return mismatch
	}
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", host)
	if err == nil {
		_ = conn.Close()
	}
	if w.identity != nil && errors.As(err, new(tls.RecordHeaderError)) {
		return configuration("the host at %s does not use TLS; unset --identity and DONA_IDENTITY", host)
	}
	return mismatch
}
