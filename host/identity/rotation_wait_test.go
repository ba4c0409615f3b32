package identity_test

import (
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/testwait"
)

func TestActivationWaitsOneLifetime(t *testing.T) {
	o := options(t, memory(t))
	i := open(t, o)
	prepared, err := i.Prepare(t.Context(), admin)
	fatal(t, err)
	_, err = i.ActivateWhenTrusted(t.Context(), admin)
	if e := wantRefusal(t, err, refusal.Precondition); !strings.Contains(e.Text, "--force") {
		t.Errorf("error: %v", e)
	}
	o.TTL = 50 * time.Millisecond
	i = open(t, o)
	testwait.Until(t, "the activation", func() bool {
		status, err := i.ActivateWhenTrusted(t.Context(), admin)
		return err == nil && status.Active == prepared.Prepared
	})
}

func TestActivationNamesIdentitiesThatMissedTheBundle(t *testing.T) {
	o := options(t, memory(t))
	o.RenewGrace = 24 * time.Hour
	setClock := withClock(&o)
	i := open(t, o)
	enroll(t, i, identity.TokenRequest{Service: "running"})
	token, err := i.CreateToken(t.Context(), admin, identity.TokenRequest{Service: "offline"})
	fatal(t, err)
	o.TTL, o.MinTTL = time.Second, time.Millisecond
	i = open(t, o)
	_, err = i.WithToken(t.Context(), token.Text, identity.Request{CSR: plain(t)})
	fatal(t, err)
	_, err = i.Prepare(t.Context(), admin)
	fatal(t, err)

	testwait.Until(t, "the offline identity to be named", func() bool {
		_, err := i.ActivateWhenTrusted(t.Context(), admin)
		if err == nil || strings.Contains(err.Error(), "running") {
			t.Fatalf("activation returned %v", err)
		}
		return strings.Contains(err.Error(), "svc/offline")
	})
	setClock(o.RenewGrace + time.Minute)
	_, err = i.ActivateWhenTrusted(t.Context(), admin)
	fatal(t, err)
}
