//go:build linux

package soak

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const wsgiApp = `import os

def app(environ, start_response):
    version = os.environ["VERSION"]
    broken = version == "v3" and environ["PATH_INFO"] != "/healthz"
    start_response("500 Internal Server Error" if broken else "200 OK", [])
    return [version.encode()]
`

func TestGunicornSurvivesAHostOutageLongerThanItsCertificate(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	gunicorn := systest.Tool(t, "gunicorn")
	c := systest.New(t, systest.Programs(t)).StartCluster(hostSettings(certificateTTL), hostNames...)
	c.Write("shop.py", wsgiApp)
	env := c.Link().Env()
	c.MustDona("policy set shop --hold-new-variants")

	var identities []string
	status := func() *donav1.StatusReply {
		reply, _ := donav1.NewControlPlaneClient(c.Hosts[0].Conn).GetStatus(t.Context(), &donav1.GetStatusRequest{Service: "shop"})
		return reply
	}
	allListed := func(versions int) {
		t.Helper()
		systest.Eventually(t, func() error {
			if got := status().GetConfig().GetEndpoints(); len(got) != versions {
				return fmt.Errorf("want %d endpoints, got %v", versions, got)
			}
			return nil
		})
	}
	for i, version := range []string{"v1", "v2", "v3"} {
		address, identity := c.Address(), c.Enroll(version, "svc/shop")
		identities = append(identities, identity)
		c.Start(version, slices.Concat(env, []string{"VERSION=" + version}), c.Program("dona"), "register", "shop", "--identity", identity,
			"--variant", version, "--address", address, "--health", "/healthz", "--", gunicorn, "--bind", address, "--chdir", c.Path(), "shop:app")
		allListed(i + 1)
	}
	proxy, identity := c.Address(), c.Enroll("proxy", "svc/edge")
	identities = append(identities, identity)
	c.Start("proxy", env, c.Program("dona"), "proxy", "--identity", identity, "--listen", proxy, "--service", "shop")

	call := func() string {
		code, body, err := fetch(proxy, "shop", "/", systest.Patience)
		if err != nil {
			return err.Error()
		}
		return fmt.Sprint(code, " ", body)
	}
	awaitOnly := func(version string) {
		t.Helper()
		systest.Eventually(t, func() error {
			for range 30 {
				if got := call(); got != fmt.Sprint(http.StatusOK, " ", version) {
					return fmt.Errorf("got %s, want only %s", got, version)
				}
			}
			return nil
		})
	}
	awaitOnly("v1")

	responses := map[string]int{}
	ctx, cancel := context.WithCancel(t.Context())
	var traffic sync.WaitGroup
	defer traffic.Wait()
	defer cancel()
	traffic.Go(func() {
		for backoff.Sleep(ctx, 25*time.Millisecond) == nil {
			responses[call()]++
		}
	})

	for _, h := range c.Hosts {
		h.Kill()
	}
	time.Sleep(2 * certificateTTL) // the outage under test
	for _, dir := range identities {
		leaf, err := systest.Certificate(dir)
		systest.Must(t, err)
		if time.Now().Before(leaf.NotAfter) {
			t.Fatalf("the certificate in %s has not expired", dir)
		}
	}
	for _, h := range c.Hosts {
		systest.Must(t, h.Start())
	}

	rollOut := func(stable, canary string, want donav1.RolloutStatus_State) {
		t.Helper()
		c.MustDona("rollout start shop --steps 25,100 --step 2s --gate sequential --max-error 10 --stable " + stable + " --canary " + canary)
		systest.Eventually(t, func() error {
			if r := status().GetRollout(); r.GetCanaryVariant() != canary || r.GetState() != want {
				return fmt.Errorf("the rollout of %s is %s, want %s: %s", r.GetCanaryVariant(), r.GetState(), want, r.GetReason())
			}
			return nil
		})
	}
	systest.Eventually(t, func() error { return identitiesValid(identities) })
	allListed(3)
	rollOut("v1", "v2", donav1.RolloutStatus_STATE_PROMOTED)
	awaitOnly("v2")
	rollOut("v2", "v3", donav1.RolloutStatus_STATE_ROLLED_BACK)
	awaitOnly("v2")

	cancel()
	traffic.Wait()
	t.Log(responses)
	for response, count := range responses {
		if !slices.Contains([]string{"200 v1", "200 v2", "500 v3"}, response) {
			t.Errorf("%d requests got %s", count, response)
		}
	}
}
