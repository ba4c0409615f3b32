package gateway

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/testing/svidtest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func TestPasswordsAreReadAgain(t *testing.T) {
	systest.Long(t)
	host := startControlPlane(t, snapshot(t, fail))
	password := host.system.Write("alice", "old\n")
	g := startGateway(t, host, plaintext+"gateway: {upstreams: {allow: [loopback]}, clients: [{name: alice, passwordFile: "+password+"}]}")
	status := func(password string) int { return g.request(url.UserPassword("alice", password)).status }
	if got := status("old"); got != http.StatusOK {
		t.Fatalf("status %d", got)
	}
	systest.Must(t, os.Rename(host.system.Write("next", "new\n"), password))
	systest.Until(t, "the new password", func() bool { return status("new") == http.StatusOK })
	if got := status("old"); got != http.StatusProxyAuthRequired {
		t.Errorf("status %d for the old password", got)
	}
}

// The gateway's own listeners are never targets, whatever the policy allows.
func TestOwnAddresses(t *testing.T) {
	systest.Long(t)
	content := snapshot(t, fail)
	policy := &controlplanev1.TargetPolicy{AllowPrivate: true}
	for port := uint32(1); port <= 65535; port++ {
		policy.AllowPorts = append(policy.AllowPorts, port)
	}
	content.Routings[0].TargetPolicy = policy
	g := startGateway(t, startControlPlane(t, content), plainLoopback)
	for _, target := range []string{g.clients, g.admin} {
		if got := g.connect(target, "").readResponse(t); got.status != http.StatusForbidden || !strings.Contains(got.body, "this gateway's own listener") {
			t.Errorf("CONNECT %s: %+v", target, got)
		}
	}
}

// With -auto-identity, the worker and instance IDs come from the certificate.
func TestAutoIdentity(t *testing.T) {
	systest.Long(t)
	ca := svidtest.NewCA(t, "prod.example")
	own := ca.Source("/host/h1")
	host := startControlPlane(t, snapshot(t, fail), grpc.Creds(credentials.NewTLS(tlsconfig.MTLSServerConfig(own, own, tlsconfig.AuthorizeAny()))))
	dir := t.TempDir()
	ca.Source("/prod/worker/w7").Write(t, dir)
	config := fmt.Sprintf("controlPlane: {gatewayTLS: {cert: %[1]s/cert.pem, key: %[1]s/key.pem, ca: %[1]s/bundle.pem}}\ngateway: {upstreams: {allow: [loopback]}}\n", dir)
	startGateway(t, host, config, "-worker-id", "", "-instance-id", "", "-auto-identity").awaitReadiness(200, "")
	host.locked(func() {
		if r := host.registered; r.GetWorkerId() != "w7" || r.GetInstanceId() != "w7" || r.GetClusterId() != "prod" {
			t.Errorf("registered as %v", r)
		}
	})
}

// A gateway that the control plane rejects serves until its snapshot expires, and then
// exits with an error.
func TestRefusedByItsControlPlane(t *testing.T) {
	systest.Long(t)
	host := startControlPlane(t, snapshot(t, fail))
	host.validity = 10 * time.Second
	g := startGateway(t, host, plainLoopback)
	g.refresh()
	var expiry time.Time // or slightly later
	host.locked(func() { host.rejects, expiry = true, host.sent.Add(host.validity) })
	host.push()
	g.WaitForOutput("not this one")
	if got := g.request(nil); got.status != http.StatusOK {
		t.Errorf("got %+v", got)
	}
	if code := g.Wait(); code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
	if early := time.Until(expiry); early > 0 {
		t.Errorf("the gateway exited %v before its snapshot expired", early)
	}
}
