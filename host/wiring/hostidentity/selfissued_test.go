package hostidentity

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
)

// runSelfIssued renews one-hour certificates in virtual time. step moves only the wall clock.
func runSelfIssued(t *testing.T) (s *selfIssued, step func(time.Duration)) {
	const domain = "example.org"
	var offset atomic.Int64
	wall := func() time.Time { return time.Now().Add(time.Duration(offset.Load())) }
	st := embedded.OpenMemory(embedded.Options{})
	issuer, err := identity.Open(t.Context(), identity.Options{
		Store: audit.Guard(st), Audit: audit.New(domain), TrustDomain: domain, HostID: "0123456789abcdef", DataDir: t.TempDir(),
		TTL: time.Hour, MinTTL: 5 * time.Minute, Logger: hclog.NewNullLogger(), Wall: wall,
	})
	if err != nil {
		t.Fatal(err)
	}
	s = &selfIssued{domain: spiffeid.RequireTrustDomainFromString(domain), durability: store.Hard, timeout: time.Second, log: hclog.NewNullLogger(), wall: wall}
	s.issuer.Store(issuer)
	s.hasStore.Store(true)
	if err := s.renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		if err := st.Close(); err != nil {
			t.Error(err)
		}
	})
	synctest.Wait()
	return s, func(d time.Duration) { offset.Add(int64(d)) }
}

func TestCertificateFollowsStepsOfTheClock(t *testing.T) {
	const years = 2 * 365 * 24 * time.Hour
	synctest.Test(t, func(t *testing.T) {
		s, step := runSelfIssued(t)
		for _, d := range []time.Duration{-3 * time.Hour, 3 * time.Hour, 3 * time.Hour, -2 * time.Minute, years, -years} {
			step(d)
			time.Sleep(2 * time.Second)
			if _, _, err := x509svid.Verify(s.svid.Load().Certificates, s, x509svid.WithTime(s.wall())); err != nil {
				t.Errorf("2 s after a step of %v: %v", d, err)
			}
		}
	})
}

func TestCertificateIsRenewedAtHalfItsLifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := runSelfIssued(t)
		seen := map[*x509svid.SVID]bool{}
		for range 100 {
			seen[s.svid.Load()] = true
			time.Sleep(time.Minute)
		}
		if len(seen) != 4 {
			t.Errorf("got %d certificates in 100 minutes, want 4", len(seen))
		}
	})
}
