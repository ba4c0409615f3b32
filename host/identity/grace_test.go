package identity_test

import (
	"crypto/x509"
	"encoding/pem"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/testwait"
)

// withClock returns a function that sets how far the issuer's clock is ahead.
func withClock(o *identity.Options) (set func(time.Duration)) {
	var ahead atomic.Int64
	o.Wall = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	return func(d time.Duration) { ahead.Store(int64(d)) }
}

func TestRenewExpired(t *testing.T) {
	st := memory(t)
	o := options(t, st)
	o.RenewGrace, o.MappedToOperator = 24*time.Hour, func(id identity.ID) bool { return id.Name == "ops" }
	setClock := withClock(&o)
	i := open(t, o)
	certs := map[string]*x509.Certificate{}
	for _, path := range []string{"prod/worker/w", "prod/checker/c", "admin/bob", "host/h", "controller/k"} {
		_, certs[path] = enroll(t, i, identity.TokenRequest{Path: path})
	}
	for _, service := range []string{"web", "ops", "revoked", "reinstated"} {
		_, certs["svc/"+service] = enroll(t, i, identity.TokenRequest{Service: service})
	}
	_, certs["another CA"] = enroll(t, open(t, options(t, memory(t))), identity.TokenRequest{Service: "web"})
	for _, path := range []string{"svc/revoked", "svc/reinstated"} {
		_, err := i.Revoke(t.Context(), admin, path, "")
		fatal(t, err)
	}
	_, err := i.Reinstate(t.Context(), admin, "svc/reinstated")
	fatal(t, err)
	renew := func(i *identity.Issuer, name, service string) (*identity.SVID, error) {
		return i.RenewExpired(t.Context(), []*x509.Certificate{certs[name]}, identity.Request{CSR: plain(t), Service: service})
	}

	setClock(o.TTL + o.RenewGrace - 10*time.Minute)
	for name := range certs {
		s, err := renew(i, name, "")
		if name != "svc/web" && !strings.HasPrefix(name, "prod/") {
			wantRefusal(t, err, refusal.Denied)
		} else if err != nil || s.ID.Path() != name || !s.Expires.After(o.Wall()) {
			t.Errorf("%s: %v, %v", name, s, err)
		}
	}
	if n := strings.Count(strings.Join(entries(t, st, "svid.issue"), ""), `"via":"grace"`); n != 3 {
		t.Errorf("%d audit entries, want 3", n)
	}
	_, err = renew(i, "svc/web", "other")
	wantRefusal(t, err, refusal.Denied)

	disabled := o
	disabled.RenewGrace = 0
	_, err = renew(open(t, disabled), "svc/web", "")
	wantRefusal(t, err, refusal.Denied)
	setClock(o.TTL + o.RenewGrace + time.Second)
	_, err = renew(i, "svc/web", "")
	wantRefusal(t, err, refusal.Denied)
}

func TestOverdueAlarm(t *testing.T) {
	o := options(t, memory(t))
	o.TTL, o.MinTTL = 4*time.Second, time.Second
	setClock := withClock(&o)
	i := open(t, o)
	for _, req := range []identity.TokenRequest{{Service: "web"}, {Service: "revoked"}, {Path: "admin/bob"}} {
		token, err := i.CreateToken(t.Context(), admin, req)
		fatal(t, err)
		_, err = i.WithToken(t.Context(), token.Text, identity.Request{CSR: plain(t)})
		fatal(t, err)
	}
	_, err := i.Revoke(t.Context(), admin, "svc/revoked", "")
	fatal(t, err)
	setClock(o.TTL)
	follow(t, i)
	testwait.Until(t, "the alarm", func() bool { return len(i.Alarms()) > 0 })
	if got := i.Alarms(); len(got) != 1 || !strings.Contains(got[0], "svc/web has stopped renewing: its certificate expired at") {
		t.Errorf("alarms: %q", got)
	}
	setClock(time.Hour)
	testwait.Until(t, "the alarm to clear", func() bool { return len(i.Alarms()) == 0 })
}

func TestRenewAfterTheClockWentBack(t *testing.T) {
	o := options(t, memory(t))
	o.RenewGrace = 24 * time.Hour
	setClock := withClock(&o)
	i := open(t, o)
	for _, c := range []struct {
		path    string
		ahead   time.Duration
		renewed bool
	}{
		{"prod/worker/near", 3 * time.Hour, true},
		{"prod/worker/far", o.RenewGrace + time.Hour, false},
		{"admin/bob", 3 * time.Hour, false},
	} {
		setClock(c.ahead)
		token, err := i.CreateToken(t.Context(), admin, identity.TokenRequest{Path: c.path})
		fatal(t, err)
		first, err := i.WithToken(t.Context(), token.Text, identity.Request{CSR: plain(t)})
		fatal(t, err)
		block, _ := pem.Decode(first.Cert)
		cert, err := x509.ParseCertificate(block.Bytes)
		fatal(t, err)
		setClock(0)
		s, err := i.RenewExpired(t.Context(), []*x509.Certificate{cert}, identity.Request{CSR: plain(t)})
		if !c.renewed {
			_ = wantRefusal(t, err, refusal.Denied)
		} else if err != nil || s.Expires.After(time.Now().Add(o.TTL)) {
			t.Errorf("%s: %v, %v", c.path, s, err)
		}
	}
}
