package dona_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// slowClient draws the longest backoffs.
func slowClient(t *testing.T, d *deployment, target string) *dona.Client {
	t.Helper()
	c, err := dona.Dial(t.Context(), target, dona.WithDialer(d.dial), dona.WithRandom(func() float64 { return 0.99 }))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func closeClient(t *testing.T, c *dona.Client) {
	t.Helper()
	if err := c.Close(); err != nil {
		t.Error(err)
	}
}

// callFor makes a call every second.
func callFor(t *testing.T, svc *dona.Service, d time.Duration) {
	t.Helper()
	for range d / time.Second {
		pick, err := svc.Pick(t.Context(), dona.Request{})
		if err != nil {
			t.Fatal(err)
		}
		pick.Done(dona.Outcome{Success: true})
		time.Sleep(time.Second)
	}
}

func TestIdleWatchResumesWhenAHostIsBack(t *testing.T) {
	for _, c := range []struct{ target, back string }{{hostA, hostA}, {pair, hostA}, {pair, hostB}} {
		for outage := 75 * time.Second; outage < 140*time.Second; outage += 7 * time.Second {
			t.Run(fmt.Sprint(c, outage), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					d := deploy(hostA, hostB)
					d.up(hostA, checkout(7))
					defer d.downAll()
					client := slowClient(t, d, c.target)
					defer closeClient(t, client)
					svc := client.Service("checkout")
					ready(t, svc)
					time.Sleep(5 * time.Second)
					d.downAll()
					time.Sleep(outage)
					if n := d.dialed(c.back); n > int(outage/time.Second)/2 {
						t.Errorf("dialed %d times", n)
					}
					d.up(c.back, checkout(8))
					after(t, 9*time.Second, "the watch is open", func() bool { return svc.Status().Version == 8 })
				})
			})
		}
	}
}

// An attempt on the other host, which takes a second, may be in flight when a dial is due.
func TestIdleWatchDialsEachHostRegularly(t *testing.T) {
	const longestPause = 6 * time.Second
	for _, target := range []string{hostA, pair} {
		synctest.Test(t, func(t *testing.T) {
			d := deploy(hostA, hostB)
			d.up(hostA, checkout(7))
			defer d.downAll()
			client := slowClient(t, d, target)
			defer closeClient(t, client)
			ready(t, client.Service("checkout"))
			time.Sleep(time.Minute)
			d.downAll()
			dialed := d.dialed(hostA)
			time.Sleep(400 * time.Millisecond)
			if d.dialed(hostA) > dialed {
				t.Errorf("%s: dialed without a delay, as every client of that host would", target)
			}
			for range 300 {
				before := d.dialed(hostA)
				after(t, longestPause, target+": the next dial", func() bool { return d.dialed(hostA) > before })
			}
		})
	}
}

// watchRejecter accepts connections and reports, but fails watches while code is not OK.
type watchRejecter struct {
	*fakeHost
	code     atomic.Uint32
	rejected atomic.Int64
}

func (h *watchRejecter) WatchConfig(req *donav1.WatchConfigRequest, stream grpc.ServerStreamingServer[donav1.ConfigSnapshot]) error {
	if code := codes.Code(h.code.Load()); code != codes.OK {
		h.rejected.Add(1)
		return status.Error(code, "no watches")
	}
	return h.fakeHost.WatchConfig(req, stream)
}

func (d *deployment) upWithRejecter(address string) *watchRejecter {
	rejecter := new(watchRejecter)
	d.stops[address] = d.links[address].serveAs(7, func(h *fakeHost) donav1.ControlPlaneServer {
		rejecter.fakeHost = h
		return rejecter
	})
	return rejecter
}

// Behind a load balancer, the connection stays ready throughout an outage. A revoked identity
// is rejected until the client has a new one.
func TestWatchResumesWhenACallSucceeds(t *testing.T) {
	for _, code := range []codes.Code{codes.Unavailable, codes.Unauthenticated} {
		synctest.Test(t, func(t *testing.T) {
			d := deploy(hostA)
			h := d.upWithRejecter(hostA)
			defer d.downAll()
			client := slowClient(t, d, hostA)
			defer closeClient(t, client)
			svc := client.Service("checkout")
			ready(t, svc)
			time.Sleep(5 * time.Second)
			h.code.Store(uint32(code))
			h.cutStreams()
			after(t, 5*time.Minute, "the backoff is at its limit", func() bool { return h.rejected.Load() == 9 })
			h.code.Store(uint32(codes.OK))
			callFor(t, svc, 3*time.Second)
			if st := svc.Status(); st.Stale {
				t.Errorf("%v: a report has reached the host, but the status is %+v", code, st)
			}
		})
	}
}

func TestRejectedWatchKeepsItsBackoff(t *testing.T) {
	for _, code := range []codes.Code{codes.Unavailable, codes.ResourceExhausted, codes.PermissionDenied, codes.Unauthenticated} {
		synctest.Test(t, func(t *testing.T) {
			d := deploy(hostA)
			h := d.upWithRejecter(hostA)
			defer d.downAll()
			client := slowClient(t, d, hostA)
			defer closeClient(t, client)
			svc := client.Service("checkout")
			ready(t, svc)
			h.code.Store(uint32(code))
			h.cutStreams()
			callFor(t, svc, 10*time.Minute)
			if n := h.rejected.Load(); n < 20 || n > 30 {
				t.Errorf("%v: %d watches in ten minutes, want one in 30 s after the first few", code, n)
			}
		})
	}
}

func TestRequestWithoutASnapshotIsUnroutable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := deploy(hostA)
		h := d.upWithRejecter(hostA)
		h.code.Store(uint32(codes.ResourceExhausted))
		defer d.downAll()
		client, err := dona.Dial(t.Context(), hostA, dona.WithDialer(d.dial), dona.WithCaller("web", ""))
		if err != nil {
			t.Fatal(err)
		}
		defer closeClient(t, client)
		proxy, err := client.Ingress(dona.IngressConfig{Service: "checkout"})
		if err != nil {
			t.Fatal(err)
		}
		response := httptest.NewRecorder()
		proxy.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
		time.Sleep(3 * time.Second)
		batches := look(h.fakeHost, func() []*donav1.StatsBatch { return h.batches })
		if response.Code != http.StatusServiceUnavailable || len(batches) != 1 {
			t.Fatalf("got status %d and the reports %v", response.Code, batches)
		}
		if problems := batches[0].RoutingProblems; len(problems) != 1 || problems[0].Unroutable != 1 {
			t.Errorf("got %v, want one unroutable request", problems)
		}
	})
}

func TestWatchLeavesAHostThatServesOnlyReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := deploy(hostA, hostB)
		h := d.upWithRejecter(hostA)
		defer d.downAll()
		client := slowClient(t, d, pair)
		defer closeClient(t, client)
		svc := client.Service("checkout")
		ready(t, svc)
		h.code.Store(uint32(codes.Unavailable))
		h.cutStreams()
		callFor(t, svc, 3*time.Minute)
		d.up(hostB, checkout(8))
		callFor(t, svc, 90*time.Second)
		if st := svc.Status(); st.Stale || st.Host != hostB {
			t.Errorf("got %+v, want a watch on the other host", st)
		}
	})
}
