package dona_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// instantEndpoint responds without a network, so that a benchmark measures only the SDK.
type instantEndpoint struct{}

func (instantEndpoint) RoundTrip(req *http.Request) (*http.Response, error) {
	header := http.Header{"Content-Type": {"text/html"}}
	return &http.Response{StatusCode: http.StatusOK, Header: header, ContentLength: 2, Body: bufferedBody{strings.NewReader("ok")}, Request: req}, nil
}

// bufferedBody and proxyContext have the optional methods that dona proxy supplies.
type bufferedBody struct{ *strings.Reader }

func (b bufferedBody) Buffered() int { return b.Len() + 1 }
func (bufferedBody) Close() error    { return nil }

type proxyContext struct{ context.Context }

func (proxyContext) OnCancel(func()) {}

type headerWriter http.Header

func (w headerWriter) Header() http.Header       { return http.Header(w) }
func (headerWriter) Write(p []byte) (int, error) { return len(p), nil }
func (headerWriter) WriteHeader(int)             {}

// eachPhase runs a benchmark without a rollout, and during one whose calls are sampled.
func eachPhase(b *testing.B, run func(*testing.B, *dona.Client)) {
	for _, phase := range []string{"steady", "rollout"} {
		b.Run(phase, func(b *testing.B) {
			s := &donav1.ConfigSnapshot{Service: "checkout", Version: 7, CookieKey: []byte("key")}
			s.Endpoints = []*donav1.Endpoint{{Id: "a", Address: "a:80", Variant: "v1", LbWeight: 100}}
			if phase == "rollout" {
				s.Endpoints = append(s.Endpoints, &donav1.Endpoint{Id: "b", Address: "b:80", Variant: "v2", LbWeight: 100})
				s.Weights = []*donav1.VariantWeight{{Variant: "v2", Weight: 10, UnderAnalysis: true, SampleKey: "s", VisitorKey: "v"}, {Variant: "v1", Weight: 90}}
				s.RouteWatch = &donav1.RouteWatch{}
				s.Rehearsal = &donav1.RehearsalSettings{CanaryVariant: "v2", StableVariant: "v1"}
			}
			h := startHost(b)
			h.publish(s)
			c := dial(b, h.address, dona.WithCaller("edge", ""), dona.WithReportInterval(time.Minute))
			ready(b, c.Service("checkout"))
			b.ReportAllocs()
			run(b, c)
		})
	}
}

func BenchmarkTransport(b *testing.B) {
	eachPhase(b, func(b *testing.B, c *dona.Client) {
		transport := c.Transport(dona.TransportConfig{Base: instantEndpoint{}})
		req := httptest.NewRequest(http.MethodGet, "http://checkout/cart", nil)
		for b.Loop() {
			resp, err := transport.RoundTrip(req)
			if err != nil {
				b.Fatal(err)
			}
			_, _ = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
		}
	})
}

func BenchmarkIngress(b *testing.B)       { benchmarkIngress(b, false) }
func BenchmarkStickyIngress(b *testing.B) { benchmarkIngress(b, true) }

func benchmarkIngress(b *testing.B, sticky bool) {
	eachPhase(b, func(b *testing.B, c *dona.Client) {
		plaintext := func(time.Duration) http.RoundTripper { return instantEndpoint{} }
		edge, err := c.Ingress(dona.IngressConfig{Service: "checkout", Sticky: sticky, Plaintext: plaintext})
		if err != nil {
			b.Fatal(err)
		}
		req := httptest.NewRequestWithContext(proxyContext{b.Context()}, http.MethodGet, "/cart", nil)
		w, result := headerWriter{}, new(dona.IngressResult)
		edge.Forward(w, req, result)
		if cookie, _, found := strings.Cut(w.Header().Get("Set-Cookie"), ";"); found {
			req.Header.Set("Cookie", cookie)
		}
		for b.Loop() {
			clear(w)
			edge.Forward(w, req, result)
		}
		if result.Err != nil {
			b.Fatal(result.Err)
		}
	})
}
