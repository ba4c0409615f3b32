//go:build linux

package rehearsals

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// The manual's script rejects v2, whose cart is broken, and accepts v3. Users request /.
func TestSmokeTestStopsABadVersionBeforeAnyUserRequest(t *testing.T) {
	s := newSandbox(t, "curl")
	s.StartMTLSHost("web")
	s.Export("DONA_PLUGIN_DIR=cluster/plugins")
	var users, tests [4]atomic.Int32 // by version
	register := func(version int, variant string) {
		s.RegisterWeb(variant, systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/cart" {
				users[version].Add(1)
				return
			}
			// Users keep calling while the test runs.
			for before := users[1].Load(); users[1].Load() < before+10 && backoff.Sleep(r.Context(), 10*time.Millisecond) == nil; {
			}
			if tests[version].Add(1); variant == "v2" {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
	}
	register(1, "v1")
	s.Sh("dona policy set web --hold-new-variants")
	front := s.Address()
	s.Background("proxy", "dona proxy --identity id-web --service web --listen %s", front)
	go func() {
		for backoff.Sleep(s.Context(), 20*time.Millisecond) == nil {
			systest.Get("http://" + front)
		}
	}()
	systest.Until(s, "user requests", func() bool { return users[1].Load() > 0 })

	script := s.CodeBlock("docs/releases/checks.md", "bash")
	if n := strings.Count(script, "\n"); n != 8 {
		t.Fatalf("the script has %d lines", n)
	}
	s.Write("smoke.sh", script)
	s.Sh("dona plugin install --exec smoke smoke.sh")
	const rollout = "dona rollout start web --stable v1 --gate threshold --steps 100 --step 1s --min-requests 1 --provider smoke=exec --when smoke=before-traffic --watch --canary "
	register(2, "v2")
	s.ExpectFailure(rollout+"v2", "returned error: 500")
	register(3, "v3")
	s.Sh(rollout + "v3")
	if users[2].Load() != 0 || users[3].Load() == 0 || tests[2].Load() != 1 || tests[3].Load() != 1 {
		t.Errorf("v2 got %d user requests and %d tests, v3 %d and %d", users[2].Load(), tests[2].Load(), users[3].Load(), tests[3].Load())
	}
}
