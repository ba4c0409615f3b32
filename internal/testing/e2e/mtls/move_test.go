//go:build linux

package mtls

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// TestMoveFailsNoCall follows the guide's steps for pay and then for orders, under load and with health checks.
func TestMoveFailsNoCall(t *testing.T) {
	a := newApplication(t, "a", "b")
	a.dona(`policy set pay --probe http --probe-config {"path":"/healthz","allow":["loopback"]}`)
	a.dona(`policy set orders --probe grpc --probe-config {"allow":["loopback"]}`)
	a.dona("share set pay --consumer orders")
	a.dona("share set orders --consumer front")
	running := map[string]*instance{}
	current := map[string]settings{}
	for _, service := range []string{"pay", "orders", "front"} {
		running[service] = a.deploy(service, "v1", settings{})
	}
	customer := a.newCaller("customer")
	customer.await("front", "pay v1")
	stop := a.load(func(ctx context.Context) error {
		_, err := customer.call(ctx, "front", cardNumber)
		return err
	})
	release := func(service string, change func(*settings)) {
		s := current[service]
		change(&s)
		next := a.deploy(service, "v1", s)
		if service != "front" {
			systest.Until(t, "a health check of "+service, func() bool { _, ok := a.probed.Load(next.address); return ok })
		}
		a.awaitOrders()
		running[service].drain()
		running[service], current[service] = next, s
		a.awaitOrders()
	}
	for _, hop := range [][2]string{{"orders", "pay"}, {"front", "orders"}} {
		from, to := hop[0], hop[1]
		release(to, func(s *settings) {
			s.server = &dona.ServerConfig{AllowPlaintext: true, HealthPaths: []string{"/healthz"}}
		})
		release(from, func(s *settings) { s.options = []dona.Option{dona.WithMTLS(to)} })
		release(to, func(s *settings) { s.server = &dona.ServerConfig{HealthPaths: []string{"/healthz"}} })
	}
	stop()

	if !strings.Contains(a.wire.take(), cardNumber) {
		t.Error("the plaintext calls were not recorded")
	}
	response, err := running["front"].call(t.Context(), "orders", cardNumber)
	a.Must(err)
	if want := "orders v1 caller=front unit=\npay v1 caller=orders unit="; response != want {
		t.Errorf("got %q, want %q", response, want)
	}
	if captured := a.wire.take(); strings.Contains(captured, cardNumber) || strings.Contains(captured, "/order") {
		t.Errorf("a call is still readable: %q", captured)
	}
}

// TestUnitReachesEveryHop compares the variant at the third service with that of a direct call.
func TestUnitReachesEveryHop(t *testing.T) {
	a := newApplication(t, "a")
	a.deploy("pay", "v1", secured)
	a.deploy("pay", "v2", secured)
	a.dona("rollout weights pay v1=100 v2=0")
	a.dona("flag set pay new-checkout --variant v2 --percent 50")
	orders := a.deploy("orders", "v1", secured)
	a.deploy("front", "v1", secured)
	address := a.Address()
	a.Background("proxy", "dona proxy --listen %s --service front --identity %s --upstream-spiffe --unit-header User --forward-unit",
		address, a.cluster.Enroll("edge", "svc/edge")).WaitForOutput("listening")
	order := func(user string) (string, error) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address+"/order", nil)
		a.Must(err)
		req.Header = http.Header{"User": {user}, "Dona-Forwarded-Unit": {"forged"}}
		finish, err := send(http.DefaultTransport, req)
		if err != nil {
			return "", err
		}
		return finish()
	}
	systest.Eventually(t, func() error { _, err := order(""); return err })

	selected := 0
	for n := range 100 {
		user := fmt.Sprintf("zoë %d%%", n)
		direct, err := orders.call(dona.NewContext(t.Context(), dona.Request{Unit: user}), "pay", cardNumber)
		a.Must(err)
		got, err := order(user)
		a.Must(err)
		if want := fmt.Sprintf("front v1 caller=edge unit=%s\norders v1 caller=front unit=%[1]s\n%s", user, direct); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
		selected += strings.Count(got, "pay v2")
	}
	if selected < 30 || selected > 70 {
		t.Errorf("the flag has selected %d of 100 users", selected)
	}
	if got, err := order(""); err != nil || strings.Contains(got, "forged") {
		t.Errorf("a request without a user: %q, %v", got, err)
	}
}
