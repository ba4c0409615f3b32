package dona_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

func sampledCanary(percent uint32) *donav1.ConfigSnapshot {
	s := donatest.Canary(1)
	s.Weights = []*donav1.VariantWeight{{Variant: "v2", Weight: percent, UnderAnalysis: true, SampleKey: "r1"}, {Variant: "v1", Weight: 100 - percent}}
	return s
}

// reportedSamples also returns the number of all reported calls.
func reportedSamples(n *donatest.Network) (samples []*donav1.CallSample, calls uint32) {
	time.Sleep(3 * time.Second)
	for _, b := range n.Batches() {
		for _, c := range b.Calls {
			if calls += c.Count; c.Sample != nil {
				samples = append(samples, c.Sample)
			}
		}
	}
	return samples, calls
}

// proxyWith returns a function that sends a request through an ingress to the canary's server.
func proxyWith(t *testing.T, n *donatest.Network, server *http.Server, transport http.RoundTripper) func(method, path, contentType string) int {
	listener := n.Listen("canary-0:80")
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close(); time.Sleep(time.Minute) })
	proxy, err := n.Client.Ingress(dona.IngressConfig{Service: "checkout", Transport: transport})
	if err != nil {
		t.Fatal(err)
	}
	return func(method, path, contentType string) int {
		synctest.Wait()
		w, r := httptest.NewRecorder(), httptest.NewRequest(method, path, nil)
		r.Header.Set("Content-Type", contentType)
		proxy.ServeHTTP(w, r)
		return w.Code
	}
}

func TestSamplesOfResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := donatest.NewNetwork(t, sampledCanary(100), dona.WithCaller("web", ""))
		mux := http.NewServeMux()
		mux.HandleFunc("/orders/", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("order")) })
		mux.HandleFunc("/empty", func(http.ResponseWriter, *http.Request) {})
		mux.HandleFunc("/chunked", func(w http.ResponseWriter, _ *http.Request) { w.(http.Flusher).Flush() })
		mux.Handle("/login", http.RedirectHandler("/login?next=/login", http.StatusFound))
		mux.Handle("/moved", http.RedirectHandler("https://www.example.com/moved", http.StatusFound))
		send := proxyWith(t, n, &http.Server{Handler: mux}, n.Transport())
		for _, path := range []string{"/orders/12?token=x", "/empty", "/chunked", "/login", "/moved", "/app.3f9a1c7e.js", "/app.js"} {
			send("GET", path, "")
		}
		send("HEAD", "/empty", "")
		samples, _ := reportedSamples(n)
		var got []string
		for _, s := range samples {
			got = append(got, fmt.Sprintln(s.Route, s.Empty, s.RedirectLoop, s.ForeignAsset))
		}
		want := []string{
			"GET /orders/* false false false\n", "GET /empty true false false\n", "GET /chunked true false false\n", "GET /login false true false\n",
			"GET /moved false false false\n", "GET /*.js false false true\n", "GET /app.js false false true\n", "HEAD /empty false false false\n",
		}
		if !slices.Equal(got, want) {
			t.Errorf("route, empty, loop, foreign asset:\n%s\nwant\n%s", got, want)
		}
	})
}

func TestOnlyRandomAssignmentsAreSampled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := donatest.NewNetwork(t, sampledCanary(25))
		service := n.Client.Service("checkout")
		finish := func(pick dona.Pick, err error) {
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			pick.Done(dona.Outcome{Success: true})
		}
		finish(service.Pick(t.Context(), dona.Request{Unit: "a"}))
		finish(service.Pick(t.Context(), dona.Request{Unit: "a", Regions: []string{"eu"}})) // only the canary is there
		finish(service.Pick(t.Context(), dona.Request{Unit: "a", Regions: []string{"us"}}))
		finish(service.Failover(t.Context(), dona.Request{Unit: "a"}, dona.Decision{Variant: "v2"}))
		n.Publish(routedCanary()) // another gate
		finish(service.Pick(t.Context(), dona.Request{Unit: "a"}))
		s, calls := reportedSamples(n)
		if calls != 5 || len(s) != 2 || s[0].BasisPoints != 2500 || s[1].BasisPoints != 10_000 || s[0].Client == 0 || s[0].Client != s[1].Client {
			t.Errorf("%d calls with the samples %v", calls, s)
		}
	})
}

func TestSamplingIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := donatest.NewNetwork(t, sampledCanary(50))
		service := n.Client.Service("checkout")
		if allocs := testing.AllocsPerRun(100, func() {
			pick, _ := service.Pick(t.Context(), dona.Request{Unit: "a"})
			pick.Cancel()
		}); allocs != 0 {
			t.Errorf("a decision has %g allocations", allocs)
		}
		const clients = 100_000
		for i := range clients {
			pick, _ := service.Pick(t.Context(), dona.Request{Unit: fmt.Sprint(i)})
			if pick.Done(dona.Outcome{Success: true}); i%200 == 0 {
				time.Sleep(time.Millisecond)
			}
		}
		if samples, calls := reportedSamples(n); calls != clients || len(samples) < 100 || len(samples) > 1024 {
			t.Errorf("%d calls with %d samples", calls, len(samples))
		}
	})
}

// byContentType uses HTTP/2 for gRPC and HTTP/1.1 otherwise, like the default transport.
type byContentType map[string]*http.Transport

func (b byContentType) RoundTrip(r *http.Request) (*http.Response, error) {
	return b[r.Header.Get("Content-Type")].RoundTrip(r)
}

func TestWrongProtocolIsNotTheEndpointsFailure(t *testing.T) {
	const grpc = "application/grpc"
	for _, c := range []struct{ spoken, other string }{{"", grpc}, {grpc, ""}} {
		synctest.Test(t, func(t *testing.T) {
			n := donatest.NewNetwork(t, routedCanary(), dona.WithCaller("web", ""))
			transports := byContentType{"": n.Transport(), grpc: n.Transport()}
			transports[grpc].Protocols = &http.Protocols{}
			transports[grpc].Protocols.SetUnencryptedHTTP2(true)
			send := proxyWith(t, n, &http.Server{Protocols: transports[c.spoken].Protocols, Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/crash" {
					panic(http.ErrAbortHandler)
				}
			})}, transports)
			send("POST", "/", c.spoken)
			send("POST", "/grpc.health.v1.Health/Check", c.other)
			n.Expect("v2", "ok 200 0s")
			send("POST", "/crash", c.spoken)
			n.Expect("v2", "failed unreachable 0s, ok 200 0s")
		})
	}
}

func TestExhaustedCallerIsNotTheEndpointsFailure(t *testing.T) {
	for errno, want := range map[syscall.Errno]string{syscall.EMFILE: "", syscall.EADDRNOTAVAIL: "", syscall.ENETUNREACH: "failed unreachable 0s"} {
		synctest.Test(t, func(t *testing.T) {
			n := donatest.NewNetwork(t, routedCanary(), dona.WithCaller("web", ""))
			send := proxyWith(t, n, &http.Server{}, &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
				return nil, &net.OpError{Op: "dial", Err: os.NewSyscallError("socket", errno)}
			}})
			if status := send("GET", "/", ""); status < 500 {
				t.Errorf("%v: status %d", errno, status)
			}
			n.Expect("v2", want)
			if got := n.Unroutable(); (got == 1) != (want == "") || got > 1 {
				t.Errorf("%v: %d requests were reported as unroutable", errno, got)
			}
		})
	}
}
