package identity_test

import (
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/refusal"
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
	waitFor(t, "the activation", func() bool {
		status, err := i.ActivateWhenTrusted(t.Context(), admin)
		return err == nil && status.Active == prepared.Prepared
	})
}
