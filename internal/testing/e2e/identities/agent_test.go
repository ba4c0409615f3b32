package identities

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// A workload that uses only the SPIFFE Workload API gets its identity from dona svid
// agent. Its calls succeed across renewals and a CA rotation, and after a host outage
// that outlasts the SVID.
func TestAgent(t *testing.T) {
	systest.Long(t)
	const ttl = 6 * time.Second
	h := newSecuredHost(t)
	h.Flags = append(h.Flags, "--identity-ttl", ttl.String(), "--identity-min-ttl", "1s")
	h.Serve()
	run := func(args ...string) string {
		t.Helper()
		out, code := h.dona(args...)
		if code != 0 {
			t.Fatalf("dona %s exits with %d: %s", strings.Join(args, " "), code, out)
		}
		return out
	}
	_, rest, _ := strings.Cut(run("svid", "token", "create", "--service", "web", "--uses", "100"), "token")
	token, socket := strings.Fields(rest)[0], h.System.Path("run", "agent.sock")
	agent := h.System.Start("agent", []string{"DONA_HOST=" + h.GRPC, "DONA_BOOTSTRAP=" + h.Bootstrap}, h.System.Program("dona"),
		"svid", "agent", "--socket", socket, "--token-file", h.System.Write("token", token+"\n"), "--service", "web", "--out", h.System.Path("kept"))
	defer func() {
		agent.Stop(systest.Patience)
		if strings.Contains(agent.Output()+h.Output(), token) {
			t.Error("the token was logged")
		}
	}()
	systest.Eventually(t, func() error { _, err := os.Stat(socket); return err })

	begin, cancel := context.WithTimeout(t.Context(), systest.Patience)
	defer cancel()
	x, err := workloadapi.NewX509Source(begin, workloadapi.WithClientOptions(workloadapi.WithAddr("unix://"+socket)))
	systest.Must(t, err)
	defer func() { _ = x.Close() }()
	serial := func() string {
		s, err := x.GetX509SVID()
		systest.Must(t, err)
		return s.Certificates[0].SerialNumber.String()
	}
	call := func() error { // on a new connection
		client, err := dona.Dial(t.Context(), h.GRPC, dona.WithIdentity(x), dona.WithoutCache(), dona.WithCaller("web", ""))
		if err != nil {
			return err
		}
		defer func() { _ = client.Close() }()
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		return client.Service("web").Ready(ctx)
	}
	renewed := time.Time{}
	rotate := func(n int) { // makes calls until the SVID was renewed n times
		t.Helper()
		seen := map[string]bool{}
		systest.Until(t, "the SVID to be renewed", func() bool {
			seen[serial()] = true
			if time.Since(renewed) > ttl/3 {
				renewed = time.Now()
				run("svid", "renew") // the operator's identity, to get the new bundle
			}
			systest.Must(t, call())
			return len(seen) > n
		})
	}
	rotate(1)
	run("svid", "ca", "prepare")
	rotate(1)
	systest.Until(t, "the activation", func() bool { _, code := h.dona("svid", "ca", "activate"); return code == 0 })
	if out, code := h.dona("svid", "ca", "retire"); code != 1 || !strings.Contains(out, "valid until") {
		t.Errorf("the authority of an operator's SVID is retired, %d: %s", code, out)
	}
	rotate(1)
	if out := run("svid", "renew"); !strings.Contains(out, "/admin/ann, valid until") {
		t.Errorf("the operator's: %s", out)
	}
	rotate(1)

	h.Kill()
	s, err := x.GetX509SVID()
	systest.Must(t, err)
	time.Sleep(time.Until(s.Certificates[0].NotAfter) + time.Second) // the outage outlasts the SVID
	h.Serve()
	systest.Until(t, "another SVID", func() bool {
		s, err := x.GetX509SVID()
		return err == nil && time.Now().Before(s.Certificates[0].NotAfter)
	})
	if err := call(); err != nil {
		t.Error(err)
	}
}
