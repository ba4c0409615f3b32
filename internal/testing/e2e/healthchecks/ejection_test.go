// Package healthchecks tests how a dona-host process probes endpoints and ejects them,
// with hostile targets and crashes in the middle of a check.
package healthchecks

import (
	"context"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// endpoint is an HTTP server whose health the test controls.
type endpoint struct {
	id      string
	address string
	failing atomic.Bool
	hangs   atomic.Bool
	checks  atomic.Int64
}

// shop is a host with the service "shop" and its endpoints.
type shop struct {
	t         *testing.T
	ctx       context.Context
	h         *systest.Host
	conn      *grpc.ClientConn
	api       donav1.ControlPlaneClient
	svc       *dona.Service
	endpoints []*endpoint
}

// startShop starts a host with a check interval of 600 ms, and n endpoints.
func startShop(t *testing.T, n int, env ...string) *shop {
	t.Helper()
	h := systest.NewHost(t)
	h.Env = append([]string{"DONA_CHECK_INTERVAL=600ms", "DONA_CHECK_TIMEOUT=5s"}, env...)
	h.Serve()
	ctx := t.Context()
	s := &shop{t: t, ctx: ctx, h: h, conn: h.Dial()}
	s.api = donav1.NewControlPlaneClient(s.conn)
	client := workload.Client(t, h.GRPC)
	for i := range n {
		e := &endpoint{id: string(rune('a' + i))}
		e.address = systest.Serve(t, func(rw http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/healthz" {
				rw.WriteHeader(http.StatusNotFound)
				return
			}
			e.checks.Add(1)
			if e.hangs.Load() {
				<-r.Context().Done()
			}
			if e.failing.Load() {
				rw.WriteHeader(http.StatusServiceUnavailable)
			}
		})
		_, err := client.Register(ctx, dona.OwnEndpoint{Service: "shop", ID: e.id, Address: e.address, Variant: "v1", Region: "eu"})
		systest.Must(t, err)
		s.endpoints = append(s.endpoints, e)
	}
	s.svc = client.Service("shop")
	systest.Until(t, "the endpoints", func() bool { return len(s.listed()) == n })
	return s
}

func (s *shop) status() *donav1.StatusReply {
	return workload.Status(s.ctx, s.api, "shop")
}

// listed returns the IDs of the endpoints in the snapshot.
func (s *shop) listed() (ids []string) {
	for _, e := range s.status().GetConfig().GetEndpoints() {
		ids = append(ids, e.Id)
	}
	return ids
}

func (s *shop) health(id string) *donav1.EndpointHealth {
	for _, e := range s.status().GetChecks().GetEndpoints() {
		if e.EndpointId == id {
			return e
		}
	}
	return nil
}

func (s *shop) setProbe(config map[string]any) {
	s.t.Helper()
	_, err := s.api.SetServicePolicy(s.ctx, &donav1.SetServicePolicyRequest{Service: "shop", Probe: "http", ProbeConfig: workload.Struct(s.t, config)})
	systest.Must(s.t, err)
}

func (s *shop) plugin() *donav1.PluginStatus {
	s.t.Helper()
	p := workload.Plugin(s.t, s.conn, "probe", "http")
	if p == nil {
		s.t.Fatal("there is no probe http")
	}
	return p
}

func (s *shop) awaitAllAvailable() {
	s.t.Helper()
	systest.Until(s.t, "all endpoints to be available", func() bool {
		for _, e := range s.endpoints {
			if s.health(e.id).GetState() != donav1.EndpointHealth_STATE_AVAILABLE {
				return false
			}
		}
		return true
	})
}

// An endpoint that fails its checks is ejected and later restored, also for clients
// and across a restart. If all endpoints fail together, they stay and an alarm is
// raised. Removing the probe restores all of them.
func TestChecks(t *testing.T) {
	systest.Long(t)
	s := startShop(t, 4)
	for name, req := range map[string]*donav1.SetServicePolicyRequest{
		"an unknown probe":         {Service: "shop", Probe: "nope"},
		"an unknown setting":       {Service: "shop", Probe: "http", ProbeConfig: workload.Struct(t, map[string]any{"pfad": "/"})},
		"settings without a probe": {Service: "shop", ProbeConfig: workload.Struct(t, map[string]any{"path": "/"})},
	} {
		_, err := s.api.SetServicePolicy(s.ctx, req)
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "probe") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if got := s.status(); got.Checks != nil || got.Policy.Probe != "" {
		t.Errorf("a rejected policy enabled checks: %v", got)
	}
	s.setProbe(map[string]any{"path": "/healthz"})
	s.awaitAllAvailable()
	if got := s.status().Checks.LiveCheckers; got != 1 {
		t.Errorf("%d live checkers", got)
	}

	b := s.endpoints[1]
	b.failing.Store(true)
	systest.Until(t, "b to be ejected", func() bool { return !slices.Contains(s.listed(), "b") })
	if h := s.health("b"); !h.GetOut() || h.GetState() != donav1.EndpointHealth_STATE_UNHEALTHY || !strings.Contains(h.GetReason(), "503") || h.GetFailures() < 3 {
		t.Errorf("its status is: %v", h)
	}
	systest.Until(t, "the clients to see the ejection", func() bool { return s.svc.Status().Endpoints == 3 })
	for range 100 {
		pick, err := s.svc.Pick(s.ctx, dona.Request{})
		if err != nil || pick.Endpoint.ID == "b" {
			t.Fatalf("picked %v, %v", pick, err)
		}
		pick.Done(dona.Outcome{Success: true})
	}

	// The ejection survives a restart.
	if code := s.h.StopWith(syscall.SIGTERM); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	s.h.Serve()
	systest.Until(t, "the others to be back", func() bool { return len(s.listed()) == 3 })
	if h := s.health("b"); !h.GetOut() {
		t.Errorf("forgotten over the restart: %v", h)
	}
	b.failing.Store(false)
	systest.Until(t, "b to come back", func() bool { return slices.Contains(s.listed(), "b") })
	s.awaitAllAvailable()

	// Killing the probe plugin changes nothing.
	b.failing.Store(true)
	systest.Until(t, "b to be ejected again", func() bool { return !slices.Contains(s.listed(), "b") })
	for range 3 {
		pid := s.plugin().Pid
		if pid > 0 {
			_ = syscall.Kill(int(pid), syscall.SIGKILL)
		}
		systest.Until(t, "another process", func() bool { now := s.plugin(); return now.Pid > 0 && now.Pid != pid && now.State == "ready" })
		if got := s.listed(); !slices.Equal(got, []string{"a", "c", "d"}) {
			t.Fatalf("with the plugin killed, the snapshot has %v", got)
		}
		checks := s.endpoints[0].checks.Load()
		systest.Until(t, "more checks", func() bool { return s.endpoints[0].checks.Load() > checks+1 })
	}
	if got := s.listed(); !slices.Equal(got, []string{"a", "c", "d"}) {
		t.Errorf("the snapshot has %v", got)
	}
	b.failing.Store(false)
	s.awaitAllAvailable()
	systest.Until(t, "b to be back again", func() bool { return len(s.listed()) == 4 })

	// All endpoints fail together.
	for _, e := range s.endpoints {
		e.failing.Store(true)
	}
	systest.Until(t, "the alarm", func() bool { return s.status().GetChecks().GetAlarm() != "" })
	systest.Until(t, "four verdicts", func() bool {
		for _, e := range s.endpoints {
			if s.health(e.id).GetState() != donav1.EndpointHealth_STATE_UNHEALTHY {
				return false
			}
		}
		return true
	})
	// On a busy machine the checks can be more than a round apart, so half of the
	// endpoints may be ejected before the rest fail.
	alarm, least := s.status().GetChecks().GetAlarm(), 2
	if strings.Contains(alarm, "within one check round") {
		least = 4
	}
	t.Logf("the alarm: %s", alarm)
	if got := s.listed(); len(got) < least {
		t.Errorf("all failed at once, and the snapshot has %v; the alarm is %q", got, alarm)
	}
	host, err := donav1.NewHostAdminClient(s.conn).GetHost(s.ctx, &donav1.GetHostRequest{})
	if err != nil || !slices.ContainsFunc(host.Alarms, func(a string) bool { return strings.Contains(a, "checks of service shop") }) {
		t.Errorf("the host's alarms are %v, %v", host.GetAlarms(), err)
	}
	for _, e := range s.endpoints {
		e.failing.Store(false)
	}
	s.awaitAllAvailable()
	systest.Until(t, "the end of the alarm", func() bool { return s.status().GetChecks().GetAlarm() == "" })

	b.failing.Store(true)
	systest.Until(t, "b to be ejected once more", func() bool { return !slices.Contains(s.listed(), "b") })
	_, err = s.api.SetServicePolicy(s.ctx, &donav1.SetServicePolicyRequest{Service: "shop", Probe: "none"})
	systest.Must(t, err)
	systest.Until(t, "all to be back without a probe", func() bool { return len(s.listed()) == 4 && s.status().GetChecks() == nil })
	if code := s.h.StopWith(syscall.SIGTERM); code != 0 {
		t.Errorf("exit code %d", code)
	}
	ledger.Verify(t, s.h)
}

// An address that the host configuration does not allow is neither probed nor ejected,
// and the status gives the reason.
func TestCheckedFromLoopbackOnly(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Configure("plugins:\n  probe:\n    http:\n      env:\n        PROBE_ALLOW: \"\"\n")
	h.Env = append(h.Env, "DONA_CHECK_INTERVAL=300ms")
	h.Serve()
	ctx := t.Context()
	var connected atomic.Int64
	address := listen(t, func(net.Conn) { connected.Add(1) })
	client := workload.Client(t, h.GRPC)
	for _, id := range []string{"a", "b", "c"} {
		_, err := client.Register(ctx, dona.OwnEndpoint{Service: "shop", ID: id, Address: address, Variant: "v1", Region: "eu"})
		systest.Must(t, err)
	}
	api := donav1.NewControlPlaneClient(h.Dial())
	_, err := api.SetServicePolicy(ctx, &donav1.SetServicePolicyRequest{Service: "shop", Probe: "http"})
	systest.Must(t, err)
	systest.Until(t, "the reason to show", func() bool {
		s, err := api.GetStatus(ctx, &donav1.GetStatusRequest{Service: "shop"})
		if err != nil || len(s.GetChecks().GetEndpoints()) != 3 {
			return false
		}
		for _, e := range s.Checks.Endpoints {
			if e.State != 0 || e.Out {
				t.Fatalf("an endpoint was evaluated without a check: %v", e)
			}
			if !strings.Contains(e.Reason, "loopback address") {
				return false
			}
		}
		return len(s.Config.Endpoints) == 3
	})
	if n := connected.Load(); n != 0 {
		t.Errorf("%d connections were made", n)
	}
}
