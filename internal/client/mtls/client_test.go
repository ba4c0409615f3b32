package mtls_test

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	"github.com/dodona-project/dodona/sdk/dona"
)

func TestMTLSAppliesToTheNamedServices(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		w.serve(dona.ServerConfig{AllowPlaintext: true})
		w.caller("orders", dona.WithMTLS()).expect("caller=orders ")
		w.caller("orders", dona.WithMTLS("pay"), dona.WithMTLS("ledger")).expect("caller=orders ")
		w.caller("orders", dona.WithMTLS("ledger")).expect("caller= ")
		w.caller("orders").expect("caller= ")
	})
}

func TestClientNeverFallsBackToPlaintext(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		w.start("pay", nil)
		w.caller("orders", dona.WithMTLS()).expect("an endpoint of pay serves only plaintext")
		if n := w.handled.Load(); n != 0 {
			w.Errorf("the server got %d requests", n)
		}
	})
}

func TestAnotherServiceAtTheAddressGetsNoRequest(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		w.register("pay", w.start("ads", &dona.ServerConfig{AllowPlaintext: true}))
		orders := w.caller("orders", dona.WithMTLS())
		if w.protocol != grpcProtocol { // leave an idle connection that was verified for ads
			w.must(orders.client.Service("ads").Ready(w.Context()))
			resp, err := orders.http.Get("http://ads/")
			w.must(err)
			w.must(resp.Body.Close())
			w.handled.Store(0)
		}
		const want = "identity is spiffe://example.org/svc/ads, expected spiffe://example.org/svc/pay"
		orders.expect(want)
		w.expect(orders.request("", http.MethodGet, "/test.Service/Call"), want)
		if n := w.handled.Load(); n != 0 {
			w.Errorf("ads got %d requests for pay", n)
		}
	})
}

// renewable is an identity whose SVID a test replaces.
type renewable struct {
	svidtest.Source
	current atomic.Pointer[x509svid.SVID]
}

func (w *world) renewable(path string) *renewable {
	r := &renewable{Source: w.ca.Source(path)}
	r.current.Store(r.SVID)
	return r
}

func (r *renewable) GetX509SVID() (*x509svid.SVID, error) { return r.current.Load(), nil }

func TestAnExpiredCallerDoesNotBlameTheEndpoint(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		w.serve(dona.ServerConfig{})
		source := w.renewable("/svc/orders")
		orders := w.callerWith(source, dona.WithMTLS(), dona.WithCaller("orders", ""))
		source.current.Store(w.ca.Issue("/svc/orders", func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Second) }))
		orders.expect("the SVID of spiffe://example.org/svc/orders expired")

		// Reports keep their order, so a failure would arrive no later than this success.
		source.current.Store(source.SVID)
		reconnected := w.callerOf(orders.client)
		reconnected.expect("caller=orders ")
		donatest.Until(w, "the success is reported", func() bool {
			w.mu.Lock()
			defer w.mu.Unlock()
			reported := false
			for _, outcome := range w.outcomes {
				if outcome.CallerService == "orders" && !outcome.Success {
					w.Fatalf("the caller has reported %v", outcome)
				}
				reported = reported || outcome.CallerService == "orders"
			}
			return reported
		})
	})
}

func TestAnExpiredCallerReachesAnEndpointThatRequestsNoCertificate(t *testing.T) {
	w := newWorld(t, http1Protocol)
	listener := tls.NewListener(w.listen(), tlsconfig.TLSServerConfig(w.ca.Source("/svc/pay")))
	w.serveHTTP(nil, listener, nil)
	w.register("pay", listener.Addr().String())
	source := w.renewable("/svc/orders")
	orders := w.callerWith(source, dona.WithMTLS())
	source.current.Store(w.ca.Issue("/svc/orders", func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Second) }))
	orders.expect("caller= ")
}

type opaqueTransport struct{ http.RoundTripper }

func TestInvalidSettings(t *testing.T) {
	w := newWorld(t, http1Protocol)
	expectError := func(err error, want string) {
		t.Helper()
		if err == nil {
			t.Fatalf("no error, want %q", want)
		}
		w.expect(err.Error(), want)
	}
	_, err := dona.Dial(t.Context(), w.address, dona.WithMTLS())
	expectError(err, "WithMTLS requires WithIdentity")
	_, err = dona.Dial(t.Context(), w.address, dona.WithIdentity(w.ca.Source("/svc/a")), dona.WithMTLS("pay,ledger"))
	expectError(err, "a service in WithMTLS")

	w.start("pay", nil)
	client := w.dial(w.ca.Source("/svc/orders"), dona.WithMTLS(), dona.WithCaller("orders", ""))
	web := &http.Client{Transport: client.Transport(dona.TransportConfig{Base: opaqueTransport{http.DefaultTransport}})}
	_, err = web.Get("http://pay/") //nolint:bodyclose // there is no response
	expectError(err, "wrap the result of Client.Transport")
	_, err = client.Ingress(dona.IngressConfig{Transport: http.DefaultTransport})
	expectError(err, "cannot be combined with WithMTLS")

	serve := func(client *dona.Client, config dona.ServerConfig) error {
		return client.Serve(&http.Server{}, w.listen(), config)
	}
	expectError(serve(client, dona.ServerConfig{HealthPaths: []string{"healthz"}}), "such as /healthz")
	expectError(serve(client, dona.ServerConfig{UnitFrom: []string{""}}), "a service in ServerConfig.UnitFrom")
	ownCertificate := &http.Server{TLSConfig: &tls.Config{Certificates: make([]tls.Certificate, 1)}}
	expectError(client.Serve(ownCertificate, w.listen(), dona.ServerConfig{}), "would replace the certificate")
	expectError(serve(w.dial(w.ca.Source("/admin/ann")), dona.ServerConfig{}), "must have the path /svc/<service>")
	anonymous, err := dona.Dial(t.Context(), w.address)
	w.must(err)
	defer anonymous.Close()
	expectError(serve(anonymous, dona.ServerConfig{}), "pass WithIdentity")
}
