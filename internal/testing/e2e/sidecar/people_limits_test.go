//go:build linux

package sidecar

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

func TestAPersonStaysInsideTheirBoundary(t *testing.T) {
	s := newSystem(t, "curl")
	s.dona("region set eu-west --boundary eu")
	s.dona("region set us-east --boundary us")
	var requests atomic.Int32
	_, app := s.serveHTTP(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/orders" {
			requests.Add(1)
		}
		describeRequest(w, r)
	})
	s.secure("pay", "--region us-east", app)
	s.dona("share set pay --consumer person/alice")
	call := "dona call pay --identity " + s.enrollPerson("person/alice") + " %s -- sh -c 'curl -sS $PAY_URL/orders'"

	s.MustPrint(exitNotStarted, "boundary", fmt.Sprintf(call, "--region eu-west --timeout 3s"))
	if n := requests.Load(); n != 0 {
		t.Errorf("%d requests have left the boundary", n)
	}
	s.AwaitOutput(fmt.Sprintf(call, "--region us-east"), "caller=[person/alice]")
	s.Sh("dona attest fetch pay --out attestation")
	s.UntilPrinted(`"caller":"person/alice"`, s.auditOf("pay"))
}

func TestAPersonDoesNotCallAnEndpointWithoutMTLS(t *testing.T) {
	s := newSystem(t)
	_, app := s.serveHTTP(describeRequest)
	s.start("register", "pay", "--variant v1 --address %s", app)
	s.dona("share set pay --consumer person/alice")
	s.MustPrint(exitNotStarted, "start it with --mtls", "dona call pay --identity "+s.enrollPerson("person/alice")+" -- true")
}

func TestAPersonsFailuresDoNotRollBack(t *testing.T) {
	s := newSystem(t, "curl")
	_, stable := s.serveHTTP(describeRequest)
	_, canary := s.serveHTTP(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			http.Error(w, "broken", http.StatusInternalServerError)
		}
	})
	s.secure("pay", "", stable)
	s.dona("share set pay --consumer web,person/alice")
	s.start("register", "pay", "--variant v2 --mtls --address %s --app-address %s", s.Address(), canary)
	s.dona("rollout start pay --canary v2 --stable v1 --steps 50,100 --step 10m --max-error 5 --min-requests 10")
	s.UntilPrinted("PROGRESSING", "dona rollout status pay")
	post := "dona call pay --identity %s -- sh -c 'curl -sS -d order \"$PAY_URL/[1-200]\"'"

	alice := s.enrollPerson("person/alice")
	for failures := 0; failures < 50; {
		failures += strings.Count(s.Sh(post, alice), "broken")
	}
	s.UntilPrinted("a person, whose calls count toward no rollout", "dona status pay")
	s.MustPrint(0, "PROGRESSING", "dona rollout status pay")

	// The same calls of a service do, and the verdict rests on those alone.
	s.UntilPrinted("ROLLED_BACK", fmt.Sprintf(post, s.identity("web"))+"; dona rollout status pay")
	if status := s.Sh("dona rollout status pay"); strings.Contains(status, "alice") || !strings.Contains(status, "web") {
		t.Errorf("the verdict must name only web:\n%s", status)
	}
}
