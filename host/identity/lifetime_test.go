package identity_test

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/svid"
)

func TestTheShortestLifetimeCanBeIssued(t *testing.T) {
	for _, c := range []struct{ ttl, least time.Duration }{
		{5 * time.Minute, 5 * time.Minute},
		{5*time.Minute + 100*time.Millisecond, 5 * time.Minute},
		{time.Second, time.Second},
		{24 * time.Hour, 24 * time.Hour},
	} {
		now := time.Now().Truncate(time.Second).Add(500 * time.Millisecond) // a certificate has whole seconds
		o := options(t, memory(t))
		o.TTL, o.MinTTL, o.Wall = c.ttl, c.least, func() time.Time { return now }
		own, err := open(t, o).Own(t.Context(), plain(t), store.Hard)
		fatal(t, err)
		if left := own.Expires.Sub(now); left < c.least || left > c.ttl+time.Second {
			t.Errorf("with a lifetime of %s, the SVID lasts %s", c.ttl, left)
		}
	}
}

func TestOnlyAWorkloadsCertificateStatesAGrace(t *testing.T) {
	for renewGrace, want := range map[time.Duration]time.Duration{0: 0, time.Hour: time.Hour, 720 * time.Hour: 24 * time.Hour} {
		o := options(t, memory(t))
		o.RenewGrace = renewGrace
		i := open(t, o)
		workload, err := i.Renew(t.Context(), identity.ID{TrustDomain: domain, Kind: identity.Service, Name: "db"}, identity.Request{CSR: plain(t)})
		fatal(t, err)
		if got, stated := svid.Grace(issued(t, workload)); got != want || !stated {
			t.Errorf("with identity.renew_grace %s, the certificate states %s", renewGrace, got)
		}
		admin, err := i.Renew(t.Context(), identity.ID{TrustDomain: domain, Kind: identity.Admin, Name: "ann"}, identity.Request{CSR: plain(t)})
		fatal(t, err)
		if _, stated := svid.Grace(issued(t, admin)); stated {
			t.Error("an admin's certificate states a grace")
		}
	}
}
