package identity_test

import (
	"context"
	"crypto/x509"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/redis"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
)

const admin = "spiffe://" + domain + "/admin/root"

func enroll(t *testing.T, i *identity.Issuer, req identity.TokenRequest) (identity.ID, *x509.Certificate) {
	t.Helper()
	token, err := i.CreateToken(t.Context(), admin, req)
	fatal(t, err)
	s, err := i.WithToken(t.Context(), token.Text, identity.Request{CSR: plain(t)})
	fatal(t, err)
	return s.ID, issued(t, s)
}

// revocations returns the list with which a host starts.
func revocations(o identity.Options) *identity.Revocations {
	return identity.NewRevocations(identity.OpenRules(o.DataDir, o.Logger))
}

// keeping returns the options of a host that keeps a copy of the revocations in a store.
func keeping(o identity.Options, st store.Store) identity.Options {
	kept := identity.OpenRules(o.DataDir, o.Logger)
	keeper := rules.New(rules.Options{
		Store: st, Copy: kept, Kinds: rules.Kinds{identity.RevocationRules(o.Audit), identity.TokenRules(o.Audit)}, HostID: o.HostID,
		Cluster: cluster.New(cluster.Options{Store: st, Audit: o.Audit, TrustDomain: domain}), Alarms: new(alarm.Set), Logger: o.Logger,
	})
	o.Store, o.Revocations = audit.Guard(keeper.Store()), identity.NewRevocations(kept)
	return o
}

// silentStore loses every change notification.
type silentStore struct{ store.Store }

func (s silentStore) Watch(ctx context.Context, _ string) <-chan struct{} {
	return s.Store.Watch(ctx, "unused")
}

func TestRevocationReachesEveryHostWithinFiveSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := options(t, memory(t))
		revoker := open(t, o)
		o.Store, o.Revocations = silentStore{o.Store}, revocations(o)
		follow(t, open(t, o))
		id, stolen := enroll(t, revoker, identity.TokenRequest{Path: "admin/alice"})
		synctest.Wait()
		_, err := revoker.Revoke(t.Context(), admin, "admin/alice", "stolen")
		fatal(t, err)
		time.Sleep(5 * time.Second)
		if !o.Revocations.Revoked(id.String(), stolen) {
			t.Error("the other host still accepts the certificate")
		}
	})
}

func TestRevokeAndReinstate(t *testing.T) {
	ctx, st := t.Context(), memory(t)
	o := options(t, st)
	lagging := open(t, o) // a second host that receives no notifications
	o = keeping(o, st)
	i, list := open(t, o), o.Revocations
	alice := identity.TokenRequest{Path: "admin/alice"}
	bystander, bystanderCert := enroll(t, i, identity.TokenRequest{Path: "admin/alice2"})

	const rounds = 3 // within one second, the resolution of certificate times
	for range rounds {
		id, stolen := enroll(t, lagging, alice)
		if list.Revoked(id.String(), stolen) {
			t.Fatal("a new certificate is revoked")
		}
		spare, err := i.CreateToken(ctx, admin, alice)
		fatal(t, err)
		hers, err := i.CreateToken(ctx, id.String(), identity.TokenRequest{Path: "admin/other"})
		fatal(t, err)
		expectTokens := func(want int) {
			t.Helper()
			if got, err := i.ListTokens(ctx); err != nil || len(got.Tokens) != want {
				t.Fatalf("tokens: %v, %v, want %d", got, err, want)
			}
		}
		expectBlocked := func() {
			t.Helper()
			for _, l := range []*identity.Revocations{list, revocations(o)} {
				if !l.Revoked(id.String(), stolen) || l.Revoked(bystander.String(), bystanderCert) {
					t.Fatal("the list or its cache is wrong")
				}
			}
			_, err := lagging.Renew(ctx, id, identity.Request{CSR: plain(t), Current: stolen})
			wantRefusal(t, err, refusal.Denied)
			for _, token := range []*identity.Token{spare, hers} {
				_, err = lagging.WithToken(ctx, token.Text, identity.Request{CSR: plain(t)})
				wantRefusal(t, err, refusal.Denied)
			}
			expectTokens(0)
		}
		expectTokens(2)

		for _, name := range []string{"admin/alice", id.String()} {
			_, err = i.Revoke(ctx, admin, name, "stolen")
			fatal(t, err)
		}
		expectBlocked()
		_, err = lagging.CreateToken(ctx, admin, alice)
		wantRefusal(t, err, refusal.Precondition)
		all, err := i.ListIdentities(ctx)
		fatal(t, err)
		if got := all.Identities; len(got) != 2 || got[0].RevokedBy != admin || got[0].Reason != "stolen" ||
			got[1].RevokedUnix != 0 || got[1].EnrolledBy != admin || got[1].ExpiresUnix != bystanderCert.NotAfter.Unix() {
			t.Fatalf("identities: %v", all)
		}

		_, err = i.Reinstate(ctx, admin, id.String())
		fatal(t, err)
		expectBlocked()
	}
	for _, kind := range []string{"svid.revoke", "svid.reinstate"} {
		if got := entries(t, st, kind); len(got) != rounds {
			t.Errorf("%s entries: %v", kind, got)
		}
	}
}

func TestRevokeForeignID(t *testing.T) {
	const id = "spiffe://" + domain + "/ns/shop/sa/web"
	o := options(t, memory(t))
	i := open(t, o)
	o.Revocations = revocations(o)
	follow(t, open(t, o))
	before, after := &x509.Certificate{NotBefore: time.Now()}, &x509.Certificate{NotBefore: time.Now().Add(time.Hour)}
	_, err := i.Revoke(t.Context(), admin, id, "")
	fatal(t, err)
	testwait.Until(t, "the other host to reject even a reissued certificate", func() bool { return o.Revocations.Revoked(id, after) })
	_, err = i.Reinstate(t.Context(), admin, id)
	fatal(t, err)
	testwait.Until(t, "the reinstatement", func() bool { return !o.Revocations.Revoked(id, after) })
	if !o.Revocations.Revoked(id, before) {
		t.Error("the old certificate is valid again")
	}
}

func TestRevokeBadInput(t *testing.T) {
	st := memory(t)
	i := open(t, options(t, st))
	for _, name := range []string{"", "web", "svc/", "svc/*", "svc/../admin/x", "spiffe://" + domain, "spiffe://other.org/svc/web", admin + "/", admin + strings.Repeat("x", 3000)} {
		_, err := i.Revoke(t.Context(), admin, name, "")
		wantRefusal(t, err, refusal.Invalid)
	}
	_, err := i.Revoke(t.Context(), admin, "svc/web", strings.Repeat("x", 257))
	wantRefusal(t, err, refusal.Invalid)
	_, err = i.Revoke(t.Context(), admin, admin, "")
	wantRefusal(t, err, refusal.Precondition)
	_, err = i.Reinstate(t.Context(), admin, "svc/web")
	wantRefusal(t, err, refusal.NotFound)
	if got := entries(t, st, "svid.revoke"); len(got) > 0 {
		t.Errorf("rejected calls were applied: %v", got)
	}
}

func TestOperatorLifetime(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	o := options(t, memory(t))
	o.OperatorTTL, o.Wall = 72*time.Hour, func() time.Time { return now }
	id, cert := enroll(t, open(t, o), identity.TokenRequest{Path: "admin/alice"})
	_, workload := enroll(t, open(t, o), identity.TokenRequest{Service: "web"})
	if cert.NotAfter.Sub(now) != o.OperatorTTL || workload.NotAfter.Sub(now) != o.TTL {
		t.Errorf("the operator expires at %s and the workload at %s", cert.NotAfter, workload.NotAfter)
	}

	shorter := o
	shorter.OperatorTTL = time.Hour
	renewed, err := open(t, shorter).Renew(t.Context(), id, identity.Request{CSR: plain(t), Current: cert})
	fatal(t, err)
	if !renewed.Expires.Equal(cert.NotAfter) {
		t.Errorf("renewal moved the expiry from %s to %s", cert.NotAfter, renewed.Expires)
	}

	// The store is changed after init, so the new one never saw the certificate.
	o.Store = options(t, memory(t)).Store
	moved := open(t, o)
	_, err = moved.Prepare(t.Context(), admin)
	fatal(t, err)
	status, err := moved.Activate(t.Context(), admin)
	fatal(t, err)
	if status.OldUntil.Before(cert.NotAfter) {
		t.Errorf("the old CA can be retired at %s, but an operator needs it until %s", status.OldUntil, cert.NotAfter)
	}
	_, err = moved.ForceRetire(t.Context(), admin) // hosts and workloads have not renewed yet
	wantRefusal(t, err, refusal.Precondition)
}

func TestOnlyTheHostIsValidForHostNames(t *testing.T) {
	o := options(t, memory(t))
	o.HostSANs = []string{"127.0.0.1", "dona.example.org"}
	i := open(t, o)
	for _, req := range []identity.TokenRequest{{Service: "localhost"}, {Service: "dona"}, {Path: "admin/dona.example.org"}} {
		id, cert := enroll(t, i, req)
		for _, name := range []string{"localhost", "127.0.0.1", "dona.example.org"} {
			if cert.VerifyHostname(name) == nil {
				t.Errorf("%s is valid for %s", id, name)
			}
		}
	}
	_, err := i.CreateToken(t.Context(), admin, identity.TokenRequest{Service: "dona.example.org"})
	wantRefusal(t, err, refusal.Invalid)
}

// TestInventoryOnRedis uses a clock that advances between reads. Redis reruns a transaction
// after each fetch, so a scan whose bounds depend on that clock would never finish.
func TestInventoryOnRedis(t *testing.T) {
	target, err := redis.ParseURL("redis://" + redistest.Start(t, redistest.Safe...).Addr)
	fatal(t, err)
	target.Cluster = "default"
	st, err := redis.Open(t.Context(), redis.Options{Target: target, Dir: filepath.Join(t.TempDir(), "data"), CallTimeout: 10 * time.Second})
	fatal(t, err)
	t.Cleanup(func() { _ = st.Close() })
	redistest.Await(t, "the store to be ready", func() bool { return st.Info().State == "ready" })
	var ahead atomic.Int64
	o := options(t, st)
	o.Store = st // without the audit deadline, for a loaded machine
	o.Wall = func() time.Time { return time.Now().Add(time.Duration(ahead.Add(int64(time.Millisecond)))) }
	i := open(t, o)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, service := range []string{"expires", "web"} {
		ahead.Add(int64(3 * time.Hour))
		_, err := i.WithToken(ctx, tokenFor(t, i, service, 2).Text, identity.Request{CSR: plain(t)})
		fatal(t, err)
	}
	if got, err := i.ListIdentities(ctx); err != nil || len(got.Identities) != 1 || !strings.HasSuffix(got.Identities[0].SpiffeId, "/web") {
		t.Errorf("identities: %v, %v", got, err)
	}
	if got, err := i.ListTokens(ctx); err != nil || len(got.Tokens) != 2 {
		t.Errorf("tokens: %v, %v", got, err)
	}
	if got, err := i.Revoke(ctx, admin, "svc/expires", ""); err != nil || got.ExpiresUnix != 0 {
		t.Errorf("the expired identity was not pruned: %v, %v", got, err)
	}
}
