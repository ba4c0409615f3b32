package service

import (
	"bytes"
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/svid"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A silent endpoint cannot renew its certificate, so its peers accept that one after its expiry. Its
// callers find it in their snapshot, and the servers that it calls in their list of callers.

const (
	// certificateStep is how often time alone changes the published certificates. Every crashed
	// endpoint leaves one, and each change is sent to every server.
	certificateStep = 5 * time.Minute
	// maxSilentCertificates limits the size of a server's list.
	maxSilentCertificates = 4096
)

// reportedCertificate returns the certificate in a heartbeat, or nil.
func reportedCertificate(lease *statev1.Lease, beat *donav1.EndpointHeartbeat) *statev1.EndpointCertificate {
	own := beat.GetCertificate()
	if own == nil || lease.Identity == "" {
		return nil
	}
	expires := time.Unix(own.ExpiresUnix, 0)
	return &statev1.EndpointCertificate{EndpointId: lease.Id, Fingerprint: svid.Fingerprint(lease.Identity, own.Serial), ExpiresMs: expires.UnixMilli()}
}

// noteCertificate stores a renewed certificate in an endpoint's record. No snapshot has it yet.
func noteCertificate(tx store.Tx, lease *statev1.Lease, beat *donav1.EndpointHeartbeat, e *statev1.EndpointState) error {
	certificate := reportedCertificate(lease, beat)
	if certificate == nil {
		return nil
	}
	e.Certificate = certificate
	return store.Save(tx, endpointKey(lease.Scope, lease.Id), e)
}

// keepCertificate adds that of an endpoint that has fallen silent to state. It may be nil.
func keepCertificate(state *statev1.LastResortState, certificate *statev1.EndpointCertificate) {
	if certificate != nil {
		all := append(state.Certificates, certificate)
		state.Certificates = all[max(0, len(all)-maxLastResort):]
	}
}

// dropCertificates removes those of a service's silent endpoints that match.
func dropCertificates(tx store.Tx, service string, match func(*statev1.EndpointCertificate) bool) error {
	state, err := lastresort.Load(tx, service)
	if err != nil || !slices.ContainsFunc(state.Certificates, match) {
		return err
	}
	state.Certificates = slices.DeleteFunc(state.Certificates, match)
	return saveSilent(tx, service, state)
}

// isOutdated reports whether no peer would accept a certificate, or its endpoint has claimed a
// lifetime that no host grants.
func isOutdated(c *statev1.EndpointCertificate, now time.Time) bool {
	return now.Truncate(certificateStep).Sub(time.UnixMilli(c.ExpiresMs)).Abs() > svid.MaxGrace+2*certificateStep
}

// SilentCertificates are those of the silent endpoints that have expired or soon will. A
// [LastResortMonitor] keeps them up to date. It is safe for concurrent use.
type SilentCertificates struct {
	current atomic.Pointer[silentCertificates]
}

// silentCertificates is one immutable version.
type silentCertificates struct {
	all      []silentCertificate
	replaced chan struct{}
}

type silentCertificate struct {
	service string
	*statev1.EndpointCertificate
}

func newSilentCertificates() *SilentCertificates {
	c := &SilentCertificates{}
	c.current.Store(&silentCertificates{replaced: make(chan struct{})})
	return c
}

// Of returns the fingerprints for some services or "*", and a channel that is closed when they may have changed.
func (c *SilentCertificates) Of(services []string) (fingerprints [][]byte, replaced <-chan struct{}) {
	current, all := c.current.Load(), slices.Contains(services, "*")
	for _, certificate := range current.all {
		if all || slices.Contains(services, certificate.service) {
			fingerprints = append(fingerprints, certificate.Fingerprint)
		}
	}
	return fingerprints, current.replaced
}

// publish replaces the certificates with those of the services that a monitor watches.
func (c *SilentCertificates) publish(services map[string]*monitored, now time.Time) {
	horizon := now.Truncate(certificateStep).Add(2 * certificateStep).UnixMilli()
	var all []silentCertificate
	for name, s := range services {
		for _, certificate := range s.state.Certificates {
			if certificate.ExpiresMs < horizon {
				all = append(all, silentCertificate{name, certificate})
			}
		}
	}
	slices.SortFunc(all, func(a, b silentCertificate) int {
		return cmp.Or(cmp.Compare(b.ExpiresMs, a.ExpiresMs), bytes.Compare(a.Fingerprint, b.Fingerprint))
	})
	all = all[:min(len(all), maxSilentCertificates)]
	same := func(a, b silentCertificate) bool { return bytes.Equal(a.Fingerprint, b.Fingerprint) }
	if !slices.EqualFunc(all, c.current.Load().all, same) {
		close(c.current.Swap(&silentCertificates{all: all, replaced: make(chan struct{})}).replaced)
	}
}
