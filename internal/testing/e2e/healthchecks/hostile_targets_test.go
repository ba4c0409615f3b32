package healthchecks

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// listen calls serve for each connection until the test ends, and returns the address.
func listen(t *testing.T, serve func(net.Conn)) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(t, err)
	var all sync.WaitGroup
	all.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(t.Context(), func() { _ = c.Close() })
			all.Go(func() { serve(c); _ = c.Close() })
		}
	})
	t.Cleanup(func() { _ = l.Close(); all.Wait() })
	return l.Addr().String()
}

// repeat sends first, and then again at every interval until the peer disconnects.
func repeat(first, again string, every time.Duration) func(net.Conn) {
	return func(c net.Conn) {
		gone := make(chan struct{})
		go func() { defer close(gone); _, _ = io.Copy(io.Discard, c) }()
		defer func() { _ = c.Close(); <-gone }()
		_, err := io.WriteString(c, first)
		for err == nil {
			if every > 0 {
				select {
				case <-time.After(every):
				case <-gone:
					return
				}
			}
			_, err = io.WriteString(c, again)
		}
	}
}

// Targets with endless or trickling responses, redirect loops, growing headers or the
// wrong protocol fail their checks and are ejected. Forbidden addresses are not tried.
// Other endpoints are still checked, and the host and its plugins stay small.
func TestHostileTargets(t *testing.T) {
	systest.Long(t)
	s := startShop(t, 2, "DONA_CHECK_TIMEOUT=2s")
	s.setProbe(map[string]any{"path": "/healthz"})
	s.awaitAllAvailable()

	loop := systest.Serve(t, func(rw http.ResponseWriter, r *http.Request) { http.Redirect(rw, r, "/loop", http.StatusFound) })
	chunk := strings.Repeat("x", 8<<10)
	secure := httptest.NewTLSServer(http.NotFoundHandler())
	t.Cleanup(secure.Close)
	states := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(states, health.NewServer())
	l, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(t, err)
	served := make(chan struct{})
	go func() { defer close(served); _ = states.Serve(l) }()
	t.Cleanup(func() { states.Stop(); <-served })
	plain := func(c net.Conn) { _, _ = io.WriteString(c, "220 mail.example.org ESMTP\r\n") }
	ok := systest.Serve(t, func(rw http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(rw, "ready") })

	services := []struct {
		name, probe string
		config      map[string]any
		healthy     string
		hostile     map[string]string // address by expected reason
	}{
		{"web", "http", map[string]any{"expect_body": "ready"}, ok, map[string]string{
			"failure (timeout)":                          listen(t, repeat("HTTP/1.1 200 OK\r\n\r\n", "b", 20*time.Millisecond)),
			"failure (timeout): request timed out":       listen(t, repeat("HTTP/1.1 200 OK\r\n", "A: b\r\n", 20*time.Millisecond)),
			"failure (protocol), status 200":             listen(t, repeat("HTTP/1.1 200 OK\r\n\r\n", chunk, 0)),
			"failure (protocol): ":                       listen(t, repeat("HTTP/1.1 200 OK\r\n", "A: "+chunk+"\r\n", 0)),
			"failure (protocol): more than":              loop,
			"inconclusive (policy): \"169.254.169.254\"": "169.254.169.254:80",
			"inconclusive (policy): \"::ffff:169.254.16": "[::ffff:169.254.169.254]:80",
			"inconclusive (policy): \"fe80::1\"":         "[fe80::1]:80",
			"inconclusive (policy): \"64:ff9b::a9fe:a9f": "[64:ff9b::a9fe:a9fe]:80",
		}},
		{"cache", "tcp", map[string]any{"expect": "PONG"}, listen(t, func(c net.Conn) { _, _ = io.WriteString(c, "+PONG\r\n") }), map[string]string{
			"failure (protocol)": listen(t, repeat("", chunk, 0)),
			"failure (timeout)":  listen(t, repeat("", "x", 20*time.Millisecond)),
		}},
		{"rpc", "grpc", nil, l.Addr().String(), map[string]string{
			"failure (timeout)":  listen(t, func(c net.Conn) { _, _ = io.Copy(io.Discard, c) }),
			"failure (protocol)": listen(t, plain),
		}},
		{"vault", "tls", map[string]any{"skip_verify": true}, secure.Listener.Addr().String(), map[string]string{
			"failure (tls)":     listen(t, plain),
			"failure (timeout)": listen(t, repeat("\x16", "", 20*time.Millisecond)),
		}},
	}
	client := workload.Client(t, s.h.GRPC)
	reasons := map[string]string{} // by service/id
	for _, c := range services {
		register := func(id, address string) {
			_, err := client.Register(s.ctx, dona.OwnEndpoint{Service: c.name, ID: id, Address: address, Variant: "v1", Region: "eu"})
			systest.Must(t, err)
		}
		n := 0
		for reason, address := range c.hostile {
			n++
			id := "ill" + string(rune('0'+n))
			reasons[c.name+"/"+id] = reason
			register(id, address)
			register("well"+string(rune('0'+n)), c.healthy)
		}
		register("well", c.healthy)
		_, err := s.api.SetServicePolicy(s.ctx, &donav1.SetServicePolicyRequest{Service: c.name, Probe: c.probe, ProbeConfig: workload.Struct(t, c.config)})
		systest.Must(t, err)
	}
	for _, c := range services {
		systest.Until(t, "the endpoints of "+c.name+" to be evaluated", func() bool {
			reply := workload.Status(s.ctx, s.api, c.name)
			for _, h := range reply.GetChecks().GetEndpoints() {
				reason, hostile := reasons[c.name+"/"+h.EndpointId]
				switch {
				case !hostile && (h.Out || h.State == donav1.EndpointHealth_STATE_UNHEALTHY):
					t.Fatalf("%s/%s is healthy, but its status is %v", c.name, h.EndpointId, h)
				case !hostile && h.State != donav1.EndpointHealth_STATE_AVAILABLE:
					return false
				case hostile && (!strings.HasPrefix(h.Reason, reason) || h.Out == strings.HasPrefix(reason, "inconclusive")):
					return false
				}
			}
			return reply.GetChecks().GetAlarm() == "" && len(reply.GetChecks().GetEndpoints()) == 2*len(c.hostile)+1
		})
	}
	pids := map[string]int{"the host": s.h.PID()}
	for _, p := range workload.Plugins(t, s.conn) {
		if p.Pid > 0 && p.Kind == "probe" {
			pids["probe "+p.Name] = int(p.Pid)
		}
	}
	for name, pid := range pids {
		if peak := systest.PeakMemory(t, pid); peak > 256<<20 {
			t.Errorf("%s has grown to %d MiB", name, peak>>20)
		}
	}
	// The hostile targets are still being checked, and must not starve another service.
	before := s.endpoints[0].checks.Load()
	systest.Until(t, "three more checks of a healthy service", func() bool { return s.endpoints[0].checks.Load() >= before+3 })
	if got := s.listed(); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("the service beside them has %v", got)
	}
}
