package api_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/host/internal/testwait"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

func drainClient(t *testing.T, target string) *dona.Client {
	t.Helper()
	c, err := dona.Dial(t.Context(), target, dona.WithReportInterval(20*time.Millisecond))
	fatal(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func registerWeb(t *testing.T, c *dona.Client, id, address string) *dona.Registration {
	t.Helper()
	r, err := c.Register(t.Context(), dona.OwnEndpoint{Service: "web", ID: id, Address: address, Variant: "v1"})
	fatal(t, err)
	fatal(t, r.Wait(ctx(t)))
	return r
}

func TestDrainStatus(t *testing.T) {
	e := newEdge(t)
	expect := func(when string, withdrawn bool, pending, busy uint32) {
		t.Helper()
		got, err := e.client.GetDrainStatus(ctx(t), &donav1.GetDrainStatusRequest{Service: "web", EndpointId: "a"})
		fatal(t, err)
		if got.Withdrawn != withdrawn || got.PendingClients != pending || got.BusyClients != busy {
			t.Fatalf("%s: got %v, want withdrawn %v, %d pending, %d busy", when, got, withdrawn, pending, busy)
		}
	}
	var sequence uint64
	report := func(version uint64, rejected string, busy ...string) {
		t.Helper()
		sequence++
		_, err := e.client.ReportStats(ctx(t), &donav1.StatsBatch{ReporterId: "c", Sequence: sequence,
			Applied: []*donav1.AppliedConfig{{Service: "web", Version: version, RejectedReason: rejected, BusyEndpoints: busy}}})
		fatal(t, err)
	}
	expect("unknown service", true, 0, 0)
	c := drainClient(t, e.address)
	r := registerWeb(t, c, "a", "127.0.0.1:1")
	watch := e.watch(&donav1.WatchConfigRequest{Service: "web", ClientId: "c"})
	report(next(t, watch, endpoints(1)).Version, "")
	expect("in service", false, 1, 0)

	r.Drain()
	version := next(t, watch, func(f *donav1.ConfigSnapshot) bool { return f.Endpoints[0].LbWeight == 0 }).Version
	expect("unconfirmed", true, 1, 0)
	report(version, "checksum mismatch")
	expect("rejected", true, 1, 0)
	report(version, "", "a", "b")
	expect("busy", true, 0, 1)
	short, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if err := r.DrainAndWait(short); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("draining a busy endpoint returned %v", err)
	}
	report(version, "", "b")
	expect("idle", true, 0, 0)
	registerWeb(t, c, "b", "127.0.0.1:2")
	expect("after an unrelated change", true, 0, 0)
	fatal(t, r.DrainAndWait(ctx(t)))

	for field, req := range map[string]*donav1.GetDrainStatusRequest{"service": {EndpointId: "a"}, "endpoint_id": {Service: "web"}} {
		_, err := e.client.GetDrainStatus(ctx(t), req)
		refused(t, field, err, codes.InvalidArgument, field)
	}
}

func TestDrainSkipsSilentWatchersAndDeadHosts(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("long test")
	}
	e, dead := newEdge(t), newEdge(t, onReservedPort(t))
	stranded := registerWeb(t, drainClient(t, dead.address), "a", "127.0.0.1:1")
	dead.server.Stop()
	r := registerWeb(t, drainClient(t, e.address+","+dead.address), "a", "127.0.0.1:1")
	next(t, e.watch(&donav1.WatchConfigRequest{Service: "web", ClientId: "silent"}), endpoints(1))
	limit := ctx(t)
	unconfirmed := make(chan error, 1)
	go func() { unconfirmed <- stranded.DrainAndWait(limit) }()
	fatal(t, r.DrainAndWait(limit))
	if err := <-unconfirmed; err == nil || limit.Err() != nil {
		t.Errorf("a drain without any host returned %v, want an error before the deadline", err)
	}
}

// The servers close their connections abruptly and a POST is not retried, so only the
// drain protects the requests.
func TestRollingRestartLosesNoRequests(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("long test")
	}
	e := newEdge(t)
	owner := drainClient(t, e.address)
	serve := func(id string) (served *atomic.Int64, stop func()) {
		served = new(atomic.Int64)
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			served.Add(1)
			delay, _ := time.ParseDuration(r.URL.RawQuery)
			time.Sleep(delay)
		}))
		t.Cleanup(server.Close)
		r := registerWeb(t, owner, id, server.Listener.Addr().String())
		return served, func() {
			fatal(t, r.DrainAndWait(ctx(t)))
			fatal(t, server.Config.Close())
			fatal(t, r.Close(ctx(t)))
		}
	}
	_, stopOld := serve("e0")
	var done atomic.Bool
	var callers sync.WaitGroup
	defer callers.Wait()
	defer done.Store(true)
	for _, delay := range []string{"1ms", "5ms", "50ms", "700ms"} {
		c := drainClient(t, e.address)
		fatal(t, c.Service("web").Ready(ctx(t)))
		client := &http.Client{Transport: c.Transport(dona.TransportConfig{})}
		callers.Go(func() {
			defer client.CloseIdleConnections()
			for !done.Load() {
				resp, err := client.Post("http://web/?"+delay, "text/plain", strings.NewReader("order"))
				if err != nil {
					t.Errorf("lost a request: %v", err)
					return
				}
				_ = resp.Body.Close()
			}
		})
	}
	for i := 1; i <= 12 && !t.Failed(); i++ {
		served, stop := serve(fmt.Sprint("e", i%2))
		testwait.Until(t, "the replacement receives traffic", func() bool { return served.Load() > 0 })
		stopOld()
		stopOld = stop
	}
}
