package fetch

import (
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/testing/svidtest"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// requestWithMTLS requests a page from an endpoint of web that advertises mTLS.
func requestWithMTLS(t *testing.T, ca *svidtest.CA, address string) Response {
	t.Helper()
	cert, key, err := ca.Issue("/rehearsal/web").Marshal()
	if err != nil {
		t.Fatal(err)
	}
	bundle, err := ca.Bundle().Marshal()
	if err != nil {
		t.Fatal(err)
	}
	in := &pluginv1.Rehearsal{MtlsAddresses: []string{address}, Identity: &pluginv1.RehearsalIdentity{CertificatePem: cert, KeyPem: key, BundlePem: bundle}}
	dial, err := WithMTLS((&net.Dialer{}).DialContext, "web", in)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := (&http.Client{Transport: NewTransport(dial)}).Get("http://" + address)
	if err != nil {
		return Response{Err: err}
	}
	_ = resp.Body.Close()
	return Response{Status: resp.StatusCode}
}

func serverConfig(source svidtest.Source, admitted string) *tls.Config {
	return tlsconfig.MTLSServerConfig(source, source, tlsconfig.AuthorizeID(spiffeid.RequireFromString("spiffe://example.org"+admitted)))
}

func TestMTLSReachesOnlyTheService(t *testing.T) {
	ca := svidtest.NewCA(t, "example.org")
	for _, c := range []struct {
		name   string
		config *tls.Config
		err    string
	}{
		{"the service", serverConfig(ca.Source("/svc/web"), "/rehearsal/web"), ""},
		{"another service", serverConfig(ca.Source("/svc/pay"), "/rehearsal/web"), `unexpected ID "spiffe://example.org/svc/pay"`},
		{"another CA", serverConfig(svidtest.NewCA(t, "example.org").Source("/svc/web"), "/rehearsal/web"), "unknown authority"},
		{"a server that rejects it", serverConfig(ca.Source("/svc/web"), "/svc/shop"), "rejected the rehearsal's certificate"},
		{"plaintext", nil, "does not look like a TLS handshake"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var served atomic.Bool
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served.Store(true) }))
			server.Config.ErrorLog = log.New(io.Discard, "", 0)
			if c.config != nil {
				server.Listener = tls.NewListener(server.Listener, c.config)
			}
			server.Start()
			defer server.Close()
			r := requestWithMTLS(t, ca, server.Listener.Addr().String())
			if c.err == "" {
				if r.Status != http.StatusOK {
					t.Errorf("got %d, %v", r.Status, r.Err)
				}
				return
			}
			if served.Load() || !r.Unreachable() || !strings.Contains(r.Err.Error(), c.err) {
				t.Errorf("served: %t, unreachable: %t, error: %v", served.Load(), r.Unreachable(), r.Err)
			}
		})
	}
}

func TestMTLSRecognizesGRPC(t *testing.T) {
	ca := svidtest.NewCA(t, "example.org")
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(serverConfig(ca.Source("/svc/web"), "/rehearsal/web"))))
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	if r := requestWithMTLS(t, ca, listener.Addr().String()); !r.SpeaksOtherProtocol() {
		t.Errorf("got %d, %v", r.Status, r.Err)
	}
}
