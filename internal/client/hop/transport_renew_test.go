package hop_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

func h2cTransport() *http.Transport {
	t := &http.Transport{Protocols: &http.Protocols{}}
	t.Protocols.SetUnencryptedHTTP2(true)
	return t
}

// httpCallers return the URL and the transport of each way to call checkout.
var httpCallers = map[string]func(*testing.T, *dona.Client) (string, http.RoundTripper){
	"transport":                   viaTransport(func() http.RoundTripper { return nil }),
	"transport with a base":       viaTransport(func() http.RoundTripper { return &http.Transport{} }),
	"transport with HTTP2 base":   viaTransport(func() http.RoundTripper { return h2cTransport() }),
	"ingress":                     viaIngress(func() dona.IngressConfig { return dona.IngressConfig{} }),
	"ingress with HTTP2":          viaIngress(func() dona.IngressConfig { return dona.IngressConfig{HTTP2: true} }),
	"ingress with its own client": viaIngress(func() dona.IngressConfig { return dona.IngressConfig{Transport: &http.Transport{}} }),
}

func viaTransport(base func() http.RoundTripper) func(*testing.T, *dona.Client) (string, http.RoundTripper) {
	return func(_ *testing.T, c *dona.Client) (string, http.RoundTripper) {
		return "http://checkout", c.Transport(dona.TransportConfig{Base: base()})
	}
}

func viaIngress(newConfig func() dona.IngressConfig) func(*testing.T, *dona.Client) (string, http.RoundTripper) {
	return func(t *testing.T, c *dona.Client) (string, http.RoundTripper) {
		config := newConfig()
		config.Service = "checkout"
		i, err := c.Ingress(config)
		if err != nil {
			t.Fatal(err)
		}
		front := httptest.NewServer(i)
		t.Cleanup(front.Close)
		return front.URL, &http.Transport{}
	}
}

// lossyEndpoint is the only endpoint of checkout, and a caller of it.
type lossyEndpoint struct {
	*donatest.LossyListener
	t        *testing.T
	endpoint *donav1.Endpoint
	host     *donatest.Network
	service  *dona.Service
	client   *http.Client
	url      string
	finish   chan struct{} // ends the responses to /stream
}

func newLossyEndpoint(t *testing.T, caller string) *lossyEndpoint {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	e := &lossyEndpoint{LossyListener: &donatest.LossyListener{Listener: l}, t: t, finish: make(chan struct{})}
	server := &http.Server{Handler: e, Protocols: h2cTransport().Protocols}
	server.Protocols.SetHTTP1(true)
	go func() { _ = server.Serve(e) }()
	t.Cleanup(func() { _ = server.Close() })

	e.endpoint = &donav1.Endpoint{Id: "a", Address: l.Addr().String(), Variant: "v1", Region: "eu", LbWeight: 100}
	snapshot := &donav1.ConfigSnapshot{Service: "checkout", Version: 1, Endpoints: []*donav1.Endpoint{e.endpoint}}
	e.host = donatest.NewRealTimeNetwork(t, snapshot, dona.WithCaller("edge", "eu"))
	c := e.host.Client
	e.service = c.Service("checkout")
	url, transport := httpCallers[caller](t, c)
	e.url, e.client = url, &http.Client{Transport: transport}
	t.Cleanup(e.client.CloseIdleConnections)
	return e
}

func (e *lossyEndpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/stream" {
		_ = http.NewResponseController(w).Flush()
		select {
		case <-e.finish:
		case <-r.Context().Done():
		}
	}
	_, _ = io.WriteString(w, "done")
}

func (e *lossyEndpoint) publish(snapshots ...*donav1.ConfigSnapshot) {
	for _, s := range snapshots {
		s.Service, s.Version = "checkout", e.service.Status().Version+1
		e.host.Publish(s)
		donatest.Until(e.t, "the snapshot is applied", func() bool { return e.service.Status().Version == s.Version })
	}
}

func (e *lossyEndpoint) send(method, path, body string) (awaitBody func()) {
	e.t.Helper()
	req, err := http.NewRequestWithContext(e.t.Context(), method, e.url+path, strings.NewReader(body))
	if err != nil {
		e.t.Fatal(err)
	}
	resp, err := e.client.Do(req) //nolint:bodyclose // awaitBody closes it
	if err != nil {
		e.t.Fatal(err)
	}
	return func() {
		e.t.Helper()
		defer resp.Body.Close()
		if text, err := io.ReadAll(resp.Body); err != nil || string(text) != "done" {
			e.t.Fatalf("%s %s: %s %q, %v", method, path, resp.Status, text, err)
		}
	}
}

// warmUp leaves an open connection on which no HTTP/2 acknowledgement is in flight.
func (e *lossyEndpoint) warmUp() {
	for range 3 {
		e.send(http.MethodGet, "/", "")()
	}
}

func eachOutage(t *testing.T, test func(e *lossyEndpoint, snapshots []*donav1.ConfigSnapshot)) {
	hop.SuspendTrials(t)
	for caller := range httpCallers {
		for outage := range donatest.Outages(&donav1.Endpoint{}) {
			t.Run(fmt.Sprint(caller, "/", outage), func(t *testing.T) {
				e := newLossyEndpoint(t, caller)
				test(e, donatest.Outages(e.endpoint)[outage])
			})
		}
	}
}

func TestReturningEndpointFailsNoRequest(t *testing.T) {
	eachOutage(t, func(e *lossyEndpoint, snapshots []*donav1.ConfigSnapshot) {
		e.warmUp()
		e.Lose()
		e.publish(snapshots...)
		e.send(http.MethodPost, "/", "order")()
		e.send(http.MethodGet, "/", "")()
	})
}

func TestReturnKeepsWorkingResponses(t *testing.T) {
	eachOutage(t, func(e *lossyEndpoint, snapshots []*donav1.ConfigSnapshot) {
		awaitStream := e.send(http.MethodGet, "/stream", "")
		e.publish(snapshots...)
		e.send(http.MethodPost, "/", "order")()
		close(e.finish)
		awaitStream()
	})
}

// A stream that waits on a lost HTTP/2 connection keeps it from being idle.
func TestReturnAvoidsABusyConnection(t *testing.T) {
	e := newLossyEndpoint(t, "ingress with HTTP2")
	e.send(http.MethodGet, "/stream", "")
	e.warmUp()
	e.Lose()
	e.publish(donatest.Outages(e.endpoint)["silent"]...)
	before := e.Accepted.Load()
	for range 5 {
		e.send(http.MethodPost, "/", "order")()
	}
	if n := e.Accepted.Load() - before; n > 2 { // one may be the probe of a silent endpoint
		t.Errorf("%d new connections, want them to be reused", n)
	}
}
