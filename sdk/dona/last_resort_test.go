package dona_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// named returns an endpoint whose variant is its ID up to a hyphen.
func named(id string) *donav1.Endpoint {
	variant, _, _ := strings.Cut(id, "-")
	return &donav1.Endpoint{Id: id, Address: id + ":80", Variant: variant, Region: "eu", LbWeight: 100}
}

func silentEndpoint(id string) *donav1.LastResortEndpoint {
	return &donav1.LastResortEndpoint{Endpoint: named(id), Cause: donav1.LastResortEndpoint_CAUSE_SILENT, SilentUnixMs: 1}
}

// fleet serves endpoints that respond with their ID.
type fleet struct {
	*donatest.Network
	t       *testing.T
	client  *http.Client
	failing sync.Map
	cutOff  atomic.Bool
}

func newFleet(t *testing.T, s *donav1.ConfigSnapshot, listening ...string) *fleet {
	f := &fleet{Network: donatest.NewNetwork(t, s), t: t}
	base := f.Transport()
	base.DisableKeepAlives = true // over bufconn, a server occasionally closes an idle connection under a POST
	dial := base.DialContext
	base.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		if f.cutOff.Load() {
			return nil, &net.OpError{Op: "dial", Err: syscall.EHOSTUNREACH}
		}
		return dial(ctx, network, address)
	}
	f.client = &http.Client{Transport: f.Client.Transport(dona.TransportConfig{Base: base})}
	for _, id := range listening {
		f.listen(id)
	}
	return f
}

func (f *fleet) listen(id string) {
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if _, fails := f.failing.Load(id); fails {
			w.WriteHeader(http.StatusInternalServerError)
		}
		_, _ = io.WriteString(w, id)
	})}
	go server.Serve(f.Listen(id + ":80"))
	f.t.Cleanup(func() { _ = server.Close(); time.Sleep(time.Minute) })
}

// send counts the requests that each endpoint served, and errors under "".
func (f *fleet) send(n int) map[string]int {
	served := map[string]int{}
	for range n {
		resp, err := f.client.Post("http://checkout/", "text/plain", strings.NewReader("order"))
		if err != nil {
			served[""]++
			continue
		}
		id, _ := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		served[string(id)]++
	}
	return served
}

func (f *fleet) expect(n int, want string) {
	f.t.Helper()
	if got := fmt.Sprint(f.send(n)); got != "map["+want+"]" {
		f.t.Fatalf("served %s, want %s", got, want)
	}
}

func TestLastResortPassesOverFailingEndpointsInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, &donav1.ConfigSnapshot{
			Endpoints: []*donav1.Endpoint{named("standby"), named("other"), named("zero")},
			Weights:   []*donav1.VariantWeight{{Variant: "v1", Weight: 100}, {Variant: "standby", Standby: true}, {Variant: "zero"}},
			LastResort: &donav1.LastResort{Variants: []string{"other"}, Endpoints: []*donav1.LastResortEndpoint{
				silentEndpoint("v1-silent"), {Endpoint: named("v1-sick"), Cause: donav1.LastResortEndpoint_CAUSE_UNHEALTHY},
			}},
		}, "standby", "other", "zero", "v1-sick", "v1-silent")
		for _, id := range []string{"standby", "other", "v1-sick"} {
			f.expect(10, id+":10")
			f.failing.Store(id, true)
			f.expect(5, id+":5")
		}
		f.expect(10, "v1-silent:10")
		if _, err := f.Client.Service("checkout").Pick(t.Context(), dona.Request{Regions: []string{"us"}}); err == nil {
			t.Error("the last resort ignores the request's regions")
		}
		time.Sleep(time.Minute)
		reported := 0
		for _, batch := range f.Batches() {
			for _, call := range batch.Calls {
				if reported++; call.LastResort != (call.Variant != "standby") {
					t.Errorf("reported %v", call)
				}
			}
		}
		if reported == 0 {
			t.Error("no call was reported")
		}
	})
}

func TestSilentEndpointIsUsedOnlyWhileItWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &donav1.ConfigSnapshot{LastResort: &donav1.LastResort{Endpoints: []*donav1.LastResortEndpoint{silentEndpoint("v1")}}}
		f := newFleet(t, s)
		f.expect(1, ":1") // refused
		f.listen("v1")
		f.Publish(s)
		time.Sleep(time.Hour)
		f.expect(10, ":10")

		s.LastResort.Endpoints[0].SilentUnixMs++ // it registered and went silent again
		f.Publish(s)
		f.expect(10, "v1:10")
		f.failing.Store("v1", true)
		f.expect(20, ":14 v1:6") // five failures and one trial
		f.failing.Clear()
		time.Sleep(time.Second)
		f.expect(10, "v1:10")
	})
}

func TestSilentEndpointIsForgottenAfterAMinuteOfFailedConnections(t *testing.T) {
	for name, c := range map[string]struct {
		attempts int
		pause    time.Duration
		want     string
	}{
		"a short partition": {50, time.Second, "v1:10"},
		"a lost machine":    {70, time.Second, ":10"},
		"an idle caller":    {70, time.Hour, "v1:10"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &donav1.ConfigSnapshot{LastResort: &donav1.LastResort{Endpoints: []*donav1.LastResortEndpoint{silentEndpoint("v1")}}}
				f := newFleet(t, s, "v1")
				f.cutOff.Store(true)
				for range c.attempts {
					f.expect(1, ":1")
					time.Sleep(c.pause)
				}
				f.cutOff.Store(false)
				f.expect(10, c.want)

				s.LastResort.Endpoints[0].ConfirmedUnixMs = 2 // other callers never lost it
				f.Publish(s)
				f.expect(10, "v1:10")
			})
		})
	}
}

func TestLastResortWhenListedEndpointsRefuse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &donav1.ConfigSnapshot{LastResort: &donav1.LastResort{Endpoints: []*donav1.LastResortEndpoint{silentEndpoint("v1-gone"), silentEndpoint("v1-up")}}}
		for i := range 6 {
			s.Endpoints = append(s.Endpoints, named(fmt.Sprint("v1-", i)))
		}
		f := newFleet(t, s, "v1-up")
		f.expect(20, "v1-up:20")
		f.listen("v1-4")
		f.expect(20, "v1-4:20")
	})
}

func TestLastResortLeavesAFrozenEndpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, &donav1.ConfigSnapshot{LastResort: &donav1.LastResort{Endpoints: []*donav1.LastResortEndpoint{
			silentEndpoint("v1-silent"), {Endpoint: named("v1-frozen"), Cause: donav1.LastResortEndpoint_CAUSE_UNHEALTHY},
		}}}, "v1-silent")
		hung := make([]dona.Pick, 5)
		for i := range hung {
			if hung[i], _ = f.Client.Service("checkout").Pick(t.Context(), dona.Request{}); hung[i].Endpoint.ID != "v1-frozen" {
				t.Fatalf("picked %+v", hung[i].Endpoint)
			}
		}
		f.listen("v1-frozen")
		f.expect(10, "v1-silent:10")
		for i := range hung {
			hung[i].Abandon(time.Second)
		}
		f.expect(10, "v1-silent:10")
	})
}

func TestSilentStableKeepsItsShare(t *testing.T) {
	for _, stableListens := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, &donav1.ConfigSnapshot{
				Endpoints:  []*donav1.Endpoint{named("v2")},
				Weights:    []*donav1.VariantWeight{{Variant: "v2", Weight: 5, UnderAnalysis: true}, {Variant: "v1", Weight: 95}},
				LastResort: &donav1.LastResort{Canary: "v2", Endpoints: []*donav1.LastResortEndpoint{silentEndpoint("v1")}},
			}, "v2")
			if !stableListens {
				f.expect(100, "v2:100")
				return
			}
			f.listen("v1")
			if served := f.send(600); served[""] > 0 || served["v2"] == 0 || served["v2"] > 90 {
				t.Errorf("served %v, want about 5%% on v2", served)
			}
		})
	}
}

// pickMany counts picks by variant. The calls to the failing variants fail.
func pickMany(t *testing.T, svc *dona.Service, n int, failing ...string) map[string]int {
	t.Helper()
	picks := map[string]int{}
	for i := range n {
		pick, err := svc.Pick(t.Context(), dona.Request{Unit: fmt.Sprint("user-", i)})
		picks[pick.Endpoint.Variant]++
		if err == nil {
			pick.Done(dona.Outcome{Success: !slices.Contains(failing, pick.Endpoint.Variant)})
		}
	}
	return picks
}

func TestFailingCanaryIsAvoidedWithoutAHost(t *testing.T) {
	for _, share := range []uint32{50, 100} {
		s := checkout(7) // a flag also selects v2
		s.Weights = []*donav1.VariantWeight{{Variant: "v2", Weight: share, UnderAnalysis: true}, {Variant: "v1", Weight: 100 - share, Standby: share == 100}}
		h := startHost(t)
		h.publish(s)
		svc := dial(t, h.address, dona.WithoutCache()).Service("checkout")
		ready(t, svc)
		normal := pickMany(t, svc, 200, "v2")["v2"]
		expect := func(when string, want int, failing ...string) {
			t.Helper()
			if picks := pickMany(t, svc, 200, failing...); picks["v2"] != want || picks[""] > 0 {
				t.Fatalf("canary at %d%%, %s: picks %v, want %d for v2", share, when, picks, want)
			}
		}
		if normal < 100 {
			t.Fatalf("with a host, the canary got %d of 200 calls", normal)
		}
		h.stop()
		donatest.Until(t, "the snapshot is stale", func() bool { return svc.Status().Stale })
		expect("healthy", normal)
		expect("failing", 5, "v2")
		expect("avoided", 0)
		pickMany(t, svc, 200, "v1")
		expect("after stable failed", normal)
		pickMany(t, svc, 200, "v2")
		expect("avoided again", 0)
		startHostAt(t, h.address).publish(s)
		donatest.Until(t, "the snapshot is confirmed", func() bool { return !svc.Status().Stale })
		expect("host is back", normal, "v2")
	}
}

// The checksum does not cover the last resort, so every first frame states it.
func TestLastResortFollowsTheHostAndTheCache(t *testing.T) {
	h, dir := startHost(t), t.TempDir()
	s := &donav1.ConfigSnapshot{Service: "checkout", Version: 7, LastResort: &donav1.LastResort{Endpoints: []*donav1.LastResortEndpoint{silentEndpoint("v1")}}}
	h.publish(s)
	first := dial(t, h.address, dona.WithCacheDir(dir))
	ready(t, first.Service("checkout"))
	_ = first.Close()
	h.stop()

	svc := dial(t, h.address, dona.WithCacheDir(dir)).Service("checkout")
	ready(t, svc)
	serves := func() bool { return pickMany(t, svc, 1)["v1"] == 1 }
	if !serves() {
		t.Fatal("a restarted client has no last resort")
	}
	h = startHostAt(t, h.address)
	h.publish(s) // as an unchanged frame without a last resort
	donatest.Until(t, "the last resort is gone", func() bool { return !serves() })
	h.publish(s)
	donatest.Until(t, "the last resort is back", serves)

	h.mu.Lock()
	h.watchErr = notShared
	h.mu.Unlock()
	h.cutStreams()
	donatest.Until(t, "a denied caller has no last resort", func() bool { return !serves() })
}
