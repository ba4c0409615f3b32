//go:build linux

package sidecar

import (
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// serveVersion counts the POST requests by version and caller.
func (s *system) serveVersion(version string, received *counter) (address string) {
	_, address = s.serveHTTP(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			received.add(version + " from " + r.Header.Get("Dona-Caller"))
		}
		_, _ = fmt.Fprint(w, version)
	})
	return address
}

// callerWithoutIdentity is a Go program whose certificate serves only for the hosts. It passes the
// requests to its address on to stock.
func (s *system) callerWithoutIdentity() (_ *dona.Client, address string) {
	toHosts := credentials.NewTLS(identity.ClientTLS(s.OpenIdentity(filepath.Base(s.identity("legacy")))))
	client, err := dona.Dial(s.Context(), s.cluster.Hosts[0].GRPC, dona.WithTransportCredentials(toHosts), dona.WithCaller("legacy", ""), dona.WithoutCache())
	s.Must(err)
	s.Cleanup(func() { _ = client.Close() })
	proxy := &httputil.ReverseProxy{
		Transport: client.Transport(dona.TransportConfig{}),
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: "stock"}) },
	}
	_, address = s.serveHTTP(proxy.ServeHTTP)
	return client, address
}

func (s *system) expectRefusedPlaintext(address string) {
	s.Helper()
	for range 20 {
		if got := send(direct, http.MethodPost, "http://"+address, "order"); !strings.HasPrefix(got, "403 stock requires mTLS") {
			s.Fatalf("a POST without a certificate returns %q", got)
		}
	}
}

func TestMoveToMTLSAdmitsNoCallerWithoutACertificate(t *testing.T) {
	s := newSystem(t)
	var received counter
	s.dona("share set stock --consumer web,legacy")
	v1 := s.start("register", "stock", "--variant v1 --address %s", s.serveVersion("v1", &received))
	s.dona("rollout weights stock v1=100")
	_, web := s.caller("web", "stock", "")
	client, legacy := s.callerWithoutIdentity()
	s.awaitResponse("http://"+web, "200 v1")
	s.awaitResponse("http://"+legacy, "200 v1")
	stopWeb, stopLegacy := s.load("http://"+web), s.load("http://"+legacy)

	port := s.Address()
	s.start("register", "stock", "--variant v2 --mtls --address %s --app-address %s", port, s.serveVersion("v2", &received))
	s.expectRefusedPlaintext(port)
	s.dona("rollout start stock --stable v1 --canary v2 --steps 50,100 --step 1s --gate threshold --min-requests 5")
	s.UntilPrinted("the promotion waits for callers without mTLS", "dona rollout status stock")
	s.MustPrint(1, "which legacy at 127.0.0.1 cannot use", "dona rollout promote stock --all")
	s.UntilPrinted("refused on mTLS ports", "dona status stock")
	systest.Until(t, "calls of web to reach v2", func() bool { return received.of("v2 from web") >= 20 })
	if responses := stopLegacy(); len(responses) != 1 || responses["200 v1"] == 0 {
		t.Errorf("the caller without an identity got %v", responses)
	}

	s.Must(client.Close())
	s.UntilPrinted("PROMOTED", "dona rollout status stock")
	v1.Stop(systest.Patience)
	s.expectNoFailure(stopWeb())
	s.expectRefusedPlaintext(port)
	_, legacy = s.callerWithoutIdentity()
	s.awaitResponse("http://"+legacy, "403 stock requires mTLS")
	if n := received.of("v2 from "); n > 0 {
		t.Errorf("v2 got %d requests without a caller", n)
	}

	s.dona("policy set stock --plaintext=true")
	s.awaitResponse("http://"+legacy, "200 v2")
}

// The first endpoint stands for a server that checks certificates itself, such as nginx.
func TestReplacingAnotherServerOpensNoPlaintext(t *testing.T) {
	s := newSystem(t)
	var received counter
	app := s.serveVersion("v1", &received)
	s.start("register", "stock", "--variant v1 --address %s", app).Stop(systest.Patience)
	_, port := s.secure("stock", "--health /healthz", app)
	s.expectRefusedPlaintext(port)
	s.expect(get("http://"+port+"/healthz"), "200")
	if n := received.of("v1 from "); n > 0 {
		t.Errorf("the application got %d requests without a caller", n)
	}
}

func TestOnlyACallerWithAnIdentityNamesItsClient(t *testing.T) {
	s := newSystem(t)
	s.dona("policy set stock --plaintext=true")
	_, app := s.serveHTTP(func(w http.ResponseWriter, r *http.Request) {
		for _, name := range []string{"X-Forwarded-For", "X_forwarded_for", "Forwarded", "X-Real-Ip", "X-Forwarded-Proto", "X-Forwarded-Host"} {
			_, _ = fmt.Fprint(w, r.Header[name])
		}
	})
	_, port := s.secure("stock", "--health /healthz", app)
	_, web := s.caller("web", "stock", "")
	claims := []string{
		"X-Forwarded-For", "10.0.0.1", "X_Forwarded_For", "10.0.0.2", "Forwarded", "for=10.0.0.3", "X-Real-Ip", "10.0.0.4",
		"X-Forwarded-Proto", "https", "X-Forwarded-Host", "admin.test",
	}
	s.awaitResponse("http://"+port, "200")
	s.expect(get("http://"+port, claims...), "200 [127.0.0.1][][][][][]")
	s.awaitResponse("http://"+web, "200 [10.0.0.1][10.0.0.2][for=10.0.0.3][10.0.0.4][https][admin.test]", claims...)
	s.expect(get("http://"+port+"/healthz", claims...), "200 [127.0.0.1][][][][https][]")
}

// wrappedTransport hides the type of a transport, so that the SDK cannot add mTLS to it.
type wrappedTransport struct{ http.RoundTripper }

func TestMoveOfAGoServerFollowsTheService(t *testing.T) {
	s := newSystem(t)
	dial := func(service string) *dona.Client {
		id := s.OpenIdentity(filepath.Base(s.identity(service)))
		client, err := dona.Dial(s.Context(), s.cluster.Hosts[0].GRPC, dona.WithIdentity(id), dona.WithoutCache())
		s.Must(err)
		s.Cleanup(func() { _ = client.Close() })
		return client
	}
	var received counter
	s.start("register", "stock", "--variant v1 --address %s", s.serveVersion("v1", &received))
	stock, listener := dial("stock"), s.listen()
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprint(w, "v2") })}
	s.Cleanup(func() { _ = server.Close() })
	go func() { _ = stock.Serve(server, listener, dona.ServerConfig{AllowPlaintext: true}) }()
	address := listener.Addr().String()
	_, err := stock.Register(s.Context(), dona.OwnEndpoint{Service: "stock", ID: "go", Address: address, Variant: "v2", MTLS: true})
	s.Must(err)
	s.UntilPrinted("refused on mTLS ports", "dona status stock")
	s.dona("rollout weights stock v1=50 v2=50")
	s.expectRefusedPlaintext(address)

	// The watch begins before the transport exists.
	web := dial("web")
	s.Must(web.Service("stock").Ready(s.Context()))
	wrapped := web.Transport(dona.TransportConfig{Base: wrappedTransport{direct}})
	systest.Eventually(t, func() error {
		for range 40 {
			if got := send(wrapped, http.MethodGet, "http://stock", ""); got != "200 v1" {
				return fmt.Errorf("a transport without mTLS got %q", got)
			}
		}
		return nil
	})
	s.dona("policy set stock --plaintext=true")
	s.awaitResponse("http://"+address, "200 v2")
}
