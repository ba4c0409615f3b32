//go:build linux

package forward_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/host/healthcheck/forward"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/process/appdial"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	"github.com/dodona-project/dodona/internal/tunnel"
	"github.com/dodona-project/dodona/plugins/probe"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	success      = controlplanev1.HealthObservation_RESULT_SUCCESS
	failure      = controlplanev1.HealthObservation_RESULT_FAILURE
	inconclusive = controlplanev1.HealthObservation_RESULT_INCONCLUSIVE

	greeting = "hello"
	patience = time.Minute
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func listen(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// An endpoint is the mTLS port of the service db, which is shared with nobody.
type endpoint struct {
	t                 *testing.T
	ca                *svidtest.CA
	port, application net.Listener
	issued            int
}

func newEndpoint(t *testing.T) *endpoint {
	e := &endpoint{t: t, ca: svidtest.NewCA(t, "example.org"), port: listen(t), application: listen(t)}
	go func() {
		for {
			conn, err := e.application.Accept()
			if err != nil {
				return
			}
			go func() {
				_, _ = io.WriteString(conn, greeting)
				_, _ = io.Copy(io.Discard, conn)
				_ = conn.Close()
			}()
		}
	}()
	log := slog.New(slog.DiscardHandler)
	gate, err := mtls.NewGate(e.ca.Source("/svc/db"), log)
	must(t, err)
	gate.Use(&donav1.CallerList{})
	gate.Settle()
	dialer, err := appdial.New(e.application.Addr().String(), e.port.Addr().String(), log)
	must(t, err)
	go tunnel.NewServer(tunnel.Config{Log: log}, gate, nil, dialer).Serve(t.Context(), e.port)
	return e
}

func (e *endpoint) forwarder(ca *svidtest.CA, path string) *forward.Forwarder {
	return forward.New(func(_ context.Context, _ string, ttl time.Duration) (*identity.SVID, error) {
		e.issued++
		cert, key, err := ca.Issue(path).Marshal()
		must(e.t, err)
		bundle, err := e.ca.Bundle().Marshal()
		return &identity.SVID{Cert: cert, Key: key, Bundle: bundle, Expires: time.Now().Add(ttl)}, err
	})
}

// check runs a probe that passes if plugin returns no error.
func (e *endpoint) check(f *forward.Forwarder, plugin func(address string) error) probe.Observation {
	req := &pluginv1.CheckRequest{Service: "db", EndpointAddress: e.port.Addr().String(), Timeout: durationpb.New(patience)}
	seen, err := f.Check(e.t.Context(), nil, req, func(_ context.Context, req *pluginv1.CheckRequest) (probe.Observation, error) {
		if err := plugin(req.EndpointAddress); err != nil {
			return probe.Observation{Result: failure, Detail: err.Error()}, nil //nolint:nilerr // a failed connection is the result
		}
		return probe.Observation{Result: success}, nil
	})
	must(e.t, err)
	return seen
}

func (e *endpoint) expect(seen probe.Observation, result controlplanev1.HealthObservation_Result, detail string) {
	e.t.Helper()
	if seen.Result != result || !strings.Contains(seen.Detail, detail) {
		e.t.Errorf("got %v with %q, want %v with %q", seen.Result, seen.Detail, result, detail)
	}
}

func readGreeting(address string) error {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		return err
	}
	if text, err := io.ReadAll(conn); string(text) != greeting {
		return fmt.Errorf("got %q: %w", text, err)
	}
	return nil
}

func ignoreAddress(string) error { return nil }

func TestTheLocalAddressLastsForOneCheck(t *testing.T) {
	e := newEndpoint(t)
	f := e.forwarder(e.ca, "/host-probe/db")
	var local string
	var kept net.Conn
	e.expect(e.check(f, func(address string) (err error) {
		local = address
		must(t, readGreeting(address))
		must(t, readGreeting(address))
		kept, err = net.Dial("tcp", address)
		return err
	}), success, "")
	if readGreeting(local) == nil {
		t.Error("the port is open after the check")
	}
	must(t, kept.SetDeadline(time.Now().Add(patience)))
	if _, err := io.ReadAll(kept); os.IsTimeout(err) {
		t.Error("a connection has outlasted the check")
	}
	must(t, kept.Close())
	e.expect(e.check(f, readGreeting), success, "")
	if e.issued != 1 {
		t.Errorf("%d SVIDs were issued", e.issued)
	}
}

func TestAnotherUserCannotUseTheLocalAddress(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can run a program as another user")
	}
	e := newEndpoint(t)
	readAs := func(user uint32, address string) string {
		cmd := exec.Command("bash", "-c", "head -c 5 </dev/tcp/"+strings.Replace(address, ":", "/", 1))
		cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: user, Gid: user}}
		out, _ := cmd.CombinedOutput() // it has the error
		return string(out)
	}
	e.expect(e.check(e.forwarder(e.ca, "/host-probe/db"), func(address string) error {
		const nobody = 65534
		other, own := readAs(nobody, address), readAs(0, address)
		if !strings.Contains(other, "reset") || own != greeting {
			return fmt.Errorf("another user got %q, and the host's %q", other, own)
		}
		return nil
	}), success, "")
}

func TestAClosedApplicationOrPortFailsAnyProbe(t *testing.T) {
	e := newEndpoint(t)
	f := e.forwarder(e.ca, "/host-probe/db")
	must(t, e.application.Close())
	e.expect(e.check(f, ignoreAddress), failure, "the endpoint cannot connect to its application")
	must(t, e.port.Close())
	e.expect(e.check(f, ignoreAddress), failure, "connection refused")
}

func TestARejectedIdentityIsNoFailure(t *testing.T) {
	e := newEndpoint(t)
	// A port of 0.10.0 rejects its own service's probe in the same way.
	other := e.forwarder(e.ca, "/host-probe/other")
	e.expect(e.check(other, readGreeting), inconclusive, "admits only SPIFFE IDs")
	e.expect(e.check(other, ignoreAddress), success, "only dona's port was checked")
	untrusted := e.forwarder(svidtest.NewCA(t, "example.org"), "/host-probe/db")
	e.expect(e.check(untrusted, readGreeting), inconclusive, "cannot connect over mTLS")
	e.expect(e.check(forward.New(nil), readGreeting), inconclusive, "issues no identities")
}
