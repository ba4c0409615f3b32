package identity_test

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/svidtest"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

func TestRenewPrefersTheErrorOfAHostThatResponds(t *testing.T) {
	untrusted := httptest.NewTLSServer(nil)
	defer untrusted.Close()
	a, b := untrusted.Listener.Addr().String(), "127.0.0.1:1"
	source := svidtest.NewCA(t, "example.org").Source("/svc/web")
	for _, hosts := range []string{a + "," + b, b + "," + a} {
		if _, err := identity.Renew(t.Context(), hosts, source); err == nil || !strings.Contains(err.Error(), "handshake failed") {
			t.Errorf("%s: %v", hosts, err)
		}
	}
}
