package mtls_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

// A catalog replaces a world's host for the clients that are created after it. It sends the
// snapshots of pay that a test lists.
type catalog struct {
	*world
	snapshot atomic.Pointer[donav1.ConfigSnapshot]
}

func newCatalog(w *world) *catalog {
	c, id, listener := &catalog{world: w}, w.ca.Source("/host/h1"), w.listen()
	host := grpc.NewServer(grpc.Creds(credentials.NewTLS(tlsconfig.MTLSServerConfig(id, id, tlsconfig.AuthorizeAny()))))
	donav1.RegisterControlPlaneServer(host, c)
	donav1.RegisterSharingServer(host, c)
	w.address = listener.Addr().String()
	go func() { _ = host.Serve(listener) }()
	w.Cleanup(host.Stop)
	return c
}

func advertised(address string) *donav1.Endpoint {
	return &donav1.Endpoint{Address: address, Mtls: true}
}

func (c *catalog) offer(rules *donav1.ConnectionRules, endpoints ...*donav1.Endpoint) {
	for i, e := range endpoints {
		e.Id, e.Variant, e.LbWeight = fmt.Sprint("e", i), "v1", 1
	}
	snapshot := &donav1.ConfigSnapshot{Service: "pay", Version: c.snapshot.Load().GetVersion() + 1, Endpoints: endpoints, Connection: rules}
	sum := digest.OfSnapshot(snapshot)
	snapshot.Checksum = sum[:]
	c.snapshot.Store(snapshot)
	c.share("*") // wakes the watches
}

func (c *catalog) WatchConfig(_ *donav1.WatchConfigRequest, stream donav1.ControlPlane_WatchConfigServer) error {
	for {
		c.mu.Lock()
		changed := c.changed
		c.mu.Unlock()
		if err := stream.Send(c.snapshot.Load()); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-stream.Context().Done():
			return nil
		}
	}
}

// expectNoBlame closes the caller, which sends its last report.
func (c *catalog) expectNoBlame(caller *caller) {
	c.Helper()
	c.must(caller.client.Close())
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, outcome := range c.outcomes {
		if outcome.CallerService == "orders" && !outcome.Success {
			c.Errorf("the caller has reported %v", outcome)
		}
	}
}

var (
	mtlsRequired = &donav1.ConnectionRules{MtlsRequired: true}
	asOrders     = dona.WithCaller("orders", "")
)

func TestAnAddressChangesBetweenPlaintextAndMTLS(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		address, c := w.serve(dona.ServerConfig{AllowPlaintext: true}), newCatalog(w)
		c.offer(nil, &donav1.Endpoint{Address: address})
		orders := w.caller("orders")
		orders.expect("caller= ")
		c.offer(nil, advertised(address))
		orders.await("caller=orders ")
		c.offer(nil, &donav1.Endpoint{Address: address})
		orders.await("caller= ")
		c.offer(mtlsRequired, &donav1.Endpoint{Address: address})
		orders.await("caller=orders ")
	})
}

func TestOnlyAnAdvertisingEndpointGetsTheUnit(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		secure, plain, c := w.serve(dona.ServerConfig{UnitFrom: []string{"orders"}}), w.start("pay", nil), newCatalog(w)
		c.offer(nil, advertised(secure), &donav1.Endpoint{Address: plain})
		orders, seen := w.caller("orders"), map[string]bool{}
		donatest.Until(w, "both endpoints have responded", func() bool {
			seen[orders.request("ann", http.MethodPost, "/test.Service/Call")] = true
			return len(seen) == 2
		})
		if !seen["caller=orders unit=ann header="] || !seen["caller= unit= header="] {
			w.Errorf("got %v", seen)
		}
	})
}

func TestAnAdvertisingEndpointGetsNoPlaintext(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		newCatalog(w).offer(nil, advertised(w.start("pay", nil)))
		w.caller("orders").expect("an endpoint of pay serves only plaintext")
		if n := w.handled.Load(); n != 0 {
			w.Errorf("the server got %d requests", n)
		}
	})
}

func TestACallerWithoutAWorkloadIdentity(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		address, c := w.serve(dona.ServerConfig{AllowPlaintext: true}), newCatalog(w)
		c.offer(nil, advertised(address))
		admin := w.callerWith(w.ca.Source("/admin/ann"), asOrders)
		admin.expect("caller= ")
		c.offer(mtlsRequired, advertised(address))
		admin.await("pay requires mTLS, but this caller has no workload identity")
		c.expectNoBlame(admin)
	})
}

func TestACallToATCPService(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		address, c := w.serve(dona.ServerConfig{}), newCatalog(w)
		c.offer(&donav1.ConnectionRules{Tcp: true}, advertised(address))
		orders := w.caller("orders", asOrders)
		orders.expect("--call tcp:pay")
		if config, err := (*client.Client)(orders.client).Service("pay").TLSFor(&dona.Endpoint{MTLS: true}); config == nil {
			w.Errorf("a tunnel gets no TLS configuration: %v", err)
		}
		c.expectNoBlame(orders)
	})
}

func http1Transport() *http.Transport { return &http.Transport{TLSClientConfig: &tls.Config{}} }

// post sends a body that cannot be sent twice, and returns the response or the error.
func post(transport http.RoundTripper, url string) string {
	resp, err := (&http.Client{Transport: transport}).Post(url, "text/plain", io.MultiReader(strings.NewReader("x")))
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return string(body)
}

// postThrough returns the response of an ingress, or the cause of its error.
func (w *world) postThrough(c *dona.Client, config dona.IngressConfig) string {
	config.Service = "pay"
	edge, err := c.Ingress(config)
	w.must(err)
	out, result := httptest.NewRecorder(), dona.IngressResult{}
	edge.Forward(out, httptest.NewRequest(http.MethodPost, "/", strings.NewReader("x")), &result)
	if result.Err != nil {
		return result.Err.Error()
	}
	return out.Body.String()
}

func TestTransportSettingsWithAnAdvertisingEndpoint(t *testing.T) {
	w := newWorld(t, http1Protocol)
	address, c := w.serve(dona.ServerConfig{AllowPlaintext: true}), newCatalog(w)
	c.offer(nil, advertised(address))
	orders := w.caller("orders", asOrders)
	standard := http1Transport()
	defer standard.CloseIdleConnections()
	opaque := opaqueTransport{standard}
	viaTransport := func(base http.RoundTripper, url string) string {
		web := &http.Client{Transport: orders.client.Transport(dona.TransportConfig{Base: base})}
		defer web.CloseIdleConnections()
		return post(web.Transport, url)
	}
	viaTLS := func(config *tls.Config) string {
		return w.postThrough(orders.client, dona.IngressConfig{TLS: func(string) *tls.Config { return config }})
	}
	w.expect(viaTransport(nil, "https://pay/"), "caller=orders ")
	w.expect(viaTransport(standard, "http://pay/"), "caller=orders ")
	w.expect(w.postThrough(orders.client, dona.IngressConfig{}), "caller=orders ")
	w.expect(w.postThrough(orders.client, dona.IngressConfig{Transport: standard}), "caller=orders ")
	w.expect(viaTLS(&tls.Config{}), "caller=orders ")

	w.expect(viaTransport(opaque, "http://pay/"), "caller= ")
	w.expect(w.postThrough(orders.client, dona.IngressConfig{Transport: opaque}), "caller= ")
	w.expect(viaTLS(nil), "caller= ")

	c.offer(mtlsRequired, advertised(address))
	donatest.Until(w, "mTLS is required", func() bool { return orders.client.Service("pay").Status().Version == 2 })
	w.handled.Store(0)
	w.expect(viaTransport(opaque, "http://pay/"), "wrap the result of Client.Transport")
	w.expect(w.postThrough(orders.client, dona.IngressConfig{Transport: opaque}), "IngressConfig.Transport is not an *http.Transport")
	w.expect(viaTLS(nil), "dona proxy --join")
	if n := w.handled.Load(); n != 0 {
		w.Errorf("the server got %d requests", n)
	}
	c.expectNoBlame(orders)
}

func TestAPostFailsOverFromAResetHandshake(t *testing.T) {
	w := newWorld(t, http1Protocol)
	address, broken, c := w.serve(dona.ServerConfig{}), w.listen(), newCatalog(w)
	defer broken.Close()
	var resets atomic.Int32
	go func() {
		for conn, err := broken.Accept(); err == nil; conn, err = broken.Accept() {
			_, _ = conn.Read(make([]byte, 1))
			resets.Add(1)
			_ = conn.(*net.TCPConn).SetLinger(0)
			_ = conn.Close()
		}
	}()
	c.offer(nil, advertised(address), advertised(broken.Addr().String()))
	orders := w.caller("orders", asOrders, dona.WithOutlierEjection(dona.OutlierConfig{Disabled: true}))
	supplied := &http.Client{Transport: orders.client.Transport(dona.TransportConfig{Base: http1Transport()})}
	defer supplied.CloseIdleConnections()
	for _, send := range []func() string{
		func() string { return post(orders.http.Transport, "http://pay/") },
		func() string { return post(supplied.Transport, "http://pay/") },
		func() string { return w.postThrough(orders.client, dona.IngressConfig{}) },
	} {
		resets.Store(0)
		donatest.Until(w, "a handshake is reset", func() bool {
			w.expect(send(), "caller=orders ")
			return resets.Load() > 0
		})
	}
}

func TestAVisitorsCookieIsTheUnitAtTheNextHop(t *testing.T) {
	w := newWorld(t, http1Protocol)
	address := w.serve(dona.ServerConfig{UnitFrom: []string{"orders"}})
	newCatalog(w).offer(nil, advertised(address))
	edge, err := w.caller("orders", asOrders).client.Ingress(dona.IngressConfig{Service: "pay", StickyBrowsers: true})
	w.must(err)
	unit := strings.Repeat("A", 26)
	out, req := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
	req.AddCookie(&http.Cookie{Name: "dona_sticky", Value: unit})
	edge.ServeHTTP(out, req)
	w.expect(out.Body.String(), "unit="+unit)
}
