package dona_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// countingServer speaks HTTP/1.1 and HTTP/2 in plaintext.
type countingServer struct {
	*httptest.Server
	requests atomic.Int32
}

func newCountingServer(t *testing.T) *countingServer {
	s := &countingServer{}
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { s.requests.Add(1) }))
	s.Config.Protocols = &http.Protocols{}
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(s.Close)
	return s
}

func (s *countingServer) address() string { return s.Listener.Addr().String() }

type middleware struct{ http.RoundTripper }

// expectDirect sends requests to a service whose policy allows only eu. Either they arrive there, or
// their error names the setting. Nothing may arrive at elsewhere.
func expectDirect(t *testing.T, base http.RoundTripper, eu, elsewhere *countingServer, euAddress, named string) {
	h := startHost(t)
	h.publish(&donav1.ConfigSnapshot{Service: "checkout", Version: 1, Residency: &donav1.ResidencyPolicy{AllowedRegions: []string{"eu"}},
		Endpoints: []*donav1.Endpoint{
			{Id: "eu", Address: euAddress, Variant: "v1", Region: "eu", LbWeight: 1},
			{Id: "us", Address: elsewhere.address(), Variant: "v1", Region: "us", LbWeight: 1},
		}})
	c := dial(t, h.address)
	ready(t, c.Service("checkout"))
	web := &http.Client{Transport: c.Transport(dona.TransportConfig{Base: base})}
	defer web.CloseIdleConnections()
	const requests = 20
	for range requests {
		resp, err := web.Post("http://checkout/", "text/plain", strings.NewReader("personal"))
		if err == nil {
			_, _ = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
		}
		isNamed := errors.As(err, new(*dona.RequestError)) && strings.Contains(err.Error(), "TransportConfig.Base") && strings.Contains(err.Error(), named)
		succeeded := named == "" && err == nil
		if !succeeded && (named == "" || !isNamed) {
			t.Fatalf("got %v, want an error that names %q", err, named)
		}
	}
	if got := eu.requests.Swap(0); named == "" && got != requests {
		t.Errorf("eu has received %d requests, want %d", got, requests)
	}
	if got := elsewhere.requests.Swap(0); got != 0 {
		t.Errorf("%d requests went elsewhere", got)
	}
	systest.Must(t, c.Close())
	for _, batch := range look(h, func() []*donav1.StatsBatch { return h.batches }) {
		for _, call := range batch.Calls {
			if !call.Success {
				t.Errorf("the endpoint was blamed: %v", call)
			}
		}
	}
}

// Package mtls tests the fields for TLS under WithMTLS.
func TestEveryHTTPTransportSetting(t *testing.T) {
	eu, us := newCountingServer(t), newCountingServer(t)
	toUS := func(string, string) (net.Conn, error) { return net.Dial("tcp", us.address()) }
	toUSContext := func(_ context.Context, network, address string) (net.Conn, error) { return toUS(network, address) }
	h2c := &http.Protocols{}
	h2c.SetUnencryptedHTTP2(true)
	table := map[string]struct {
		base  *http.Transport
		named string // in the error; empty = the requests succeed
	}{
		"Proxy":       {&http.Transport{Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: us.address()})}, "Proxy"},
		"DialContext": {&http.Transport{DialContext: toUSContext}, "DialContext"},
		"Dial":        {&http.Transport{Dial: toUS}, "dialer"}, //nolint:staticcheck // applications can still set it

		"DialTLSContext":      {base: &http.Transport{DialTLSContext: toUSContext}},
		"DialTLS":             {base: &http.Transport{DialTLS: toUS}}, //nolint:staticcheck // applications can still set it
		"TLSClientConfig":     {base: &http.Transport{TLSClientConfig: &tls.Config{ServerName: "other"}}},
		"TLSHandshakeTimeout": {base: &http.Transport{TLSHandshakeTimeout: time.Minute}},
		"TLSNextProto":        {base: &http.Transport{TLSNextProto: map[string]func(string, *tls.Conn) http.RoundTripper{}}},

		"OnProxyConnectResponse": {base: &http.Transport{OnProxyConnectResponse: func(context.Context, *url.URL, *http.Request, *http.Response) error { return nil }}},
		"GetProxyConnectHeader":  {base: &http.Transport{GetProxyConnectHeader: func(context.Context, *url.URL, string) (http.Header, error) { return nil, io.EOF }}},
		"ProxyConnectHeader":     {base: &http.Transport{ProxyConnectHeader: http.Header{"A": {"b"}}}},
		"DisableKeepAlives":      {base: &http.Transport{DisableKeepAlives: true}},
		"DisableCompression":     {base: &http.Transport{DisableCompression: true}},
		"MaxIdleConns":           {base: &http.Transport{MaxIdleConns: 1}},
		"MaxIdleConnsPerHost":    {base: &http.Transport{MaxIdleConnsPerHost: 1}},
		"MaxConnsPerHost":        {base: &http.Transport{MaxConnsPerHost: 1}},
		"IdleConnTimeout":        {base: &http.Transport{IdleConnTimeout: time.Minute}},
		"ResponseHeaderTimeout":  {base: &http.Transport{ResponseHeaderTimeout: time.Minute}},
		"ExpectContinueTimeout":  {base: &http.Transport{ExpectContinueTimeout: time.Minute}},
		"MaxResponseHeaderBytes": {base: &http.Transport{MaxResponseHeaderBytes: 4096}},
		"WriteBufferSize":        {base: &http.Transport{WriteBufferSize: 64}},
		"ReadBufferSize":         {base: &http.Transport{ReadBufferSize: 64}},
		"ForceAttemptHTTP2":      {base: &http.Transport{ForceAttemptHTTP2: true}},
		"HTTP2":                  {base: &http.Transport{HTTP2: &http.HTTP2Config{MaxConcurrentStreams: 1}, Protocols: h2c}},
		"Protocols":              {&http.Transport{Protocols: h2c, DialContext: toUSContext}, "DialContext"},
	}
	donatest.ExpectClassified(t, donatest.Fields[http.Transport](), table)
	for name, setting := range table {
		t.Run(name, func(t *testing.T) {
			defer setting.base.CloseIdleConnections()
			expectDirect(t, setting.base, eu, us, eu.address(), setting.named)
			expectDirect(t, middleware{setting.base}, eu, us, eu.address(), setting.named)
		})
	}
}

func TestHTTPIgnoresTheEnvironmentsProxy(t *testing.T) {
	eu, proxy := newCountingServer(t), newCountingServer(t)
	if !donatest.InProxyEnvironment(t, func() string { return proxy.URL }) {
		return
	}
	// Unlike 127.0.0.1, this name for the local machine is not exempt from the proxy.
	address := strings.Replace(eu.address(), "127.0.0.1", "0.0.0.0", 1)
	defer http.DefaultClient.CloseIdleConnections()
	expectDirect(t, nil, eu, proxy, address, "")
	expectDirect(t, http.DefaultTransport, eu, proxy, address, "")
	expectDirect(t, middleware{http.DefaultTransport}, eu, proxy, address, "NO_PROXY")

	h := startHost(t)
	h.publish(checkout(1))
	ready(t, dial(t, strings.Replace(h.address, "127.0.0.1", "0.0.0.0", 1)).Service("checkout"))
	if proxy.requests.Load() != 0 {
		t.Error("the host would see the proxy's address")
	}
}
