//nolint:staticcheck // applications can still use deprecated settings
package mtls_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/tap"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
)

// What a setting of a server results in.
const (
	admitsByList = "admits only the listed caller"
	rejectsAll   = "applies, and rejects the test's callers"
	isAnError    = "makes Serve return an error that names it"
)

// expectServer serves pay, which is shared with web, and calls it over TLS 1.2.
func (w *world) expectServer(name string, server *http.Server, want string) {
	server.Handler = http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) { fmt.Fprint(out, w.describe(r.Context(), nil)) })
	server.ErrorLog = log.New(io.Discard, "", 0)
	listener, client, ended := w.listen(), w.dial(w.ca.Source("/svc/pay")), make(chan error, 1)
	go func() { ended <- client.Serve(server, listener, dona.ServerConfig{AllowPlaintext: true}) }()
	call := func(service string) string {
		source := w.ca.Source("/svc/" + service)
		transport := &http.Transport{TLSClientConfig: tlsconfig.MTLSClientConfig(source, source, tlsconfig.AuthorizeAny()), DisableKeepAlives: true}
		transport.TLSClientConfig.MaxVersion = tls.VersionTLS12
		transport.TLSClientConfig.CurvePreferences = []tls.CurveID{tls.X25519, tls.CurveP256}
		resp, err := (&http.Client{Transport: transport}).Get("https://" + listener.Addr().String())
		if err != nil {
			return "failed"
		}
		defer resp.Body.Close()
		return resp.Status
	}
	var got string
	donatest.Until(w, "a list of callers", func() bool {
		got = call("web") + ", " + call("other")
		return !strings.Contains(got, "503")
	})
	_ = server.Close()
	switch err := <-ended; {
	case !errors.Is(err, http.ErrServerClosed):
		got = err.Error()
		if strings.Contains(got, name) {
			got = isAnError
		}
	case got == "200 OK, 403 Forbidden":
		got = admitsByList
	case got == "failed, failed":
		got = rejectsAll
	}
	if got != want {
		w.Errorf("%s: got %q, want %q", name, got, want)
	}
}

func TestEveryServerTLSSetting(t *testing.T) {
	rejected := errors.New("rejected")
	table := map[string]struct {
		config *tls.Config
		want   string
	}{
		"Certificates":       {&tls.Config{Certificates: make([]tls.Certificate, 1)}, isAnError},
		"NameToCertificate":  {&tls.Config{NameToCertificate: map[string]*tls.Certificate{"a": {}}}, isAnError},
		"GetCertificate":     {&tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return nil, rejected }}, isAnError},
		"GetConfigForClient": {&tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return nil, rejected }}, isAnError},
		"ClientAuth":         {&tls.Config{ClientAuth: tls.RequireAndVerifyClientCert}, isAnError},
		"ClientCAs":          {&tls.Config{ClientCAs: x509.NewCertPool()}, isAnError},
		"NextProtos":         {&tls.Config{NextProtos: []string{"acme-tls/1"}}, isAnError},
		"MaxVersion":         {&tls.Config{MaxVersion: tls.VersionTLS11}, isAnError},
		"SessionTicketKey":   {&tls.Config{SessionTicketKey: [32]byte{1}}, isAnError},
		"WrapSession":        {&tls.Config{WrapSession: func(tls.ConnectionState, *tls.SessionState) ([]byte, error) { return nil, rejected }}, isAnError},
		"UnwrapSession":      {&tls.Config{UnwrapSession: func([]byte, tls.ConnectionState) (*tls.SessionState, error) { return nil, rejected }}, isAnError},

		"MinVersion":            {&tls.Config{MinVersion: tls.VersionTLS13}, rejectsAll},
		"CipherSuites":          {&tls.Config{CipherSuites: []uint16{tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256}}, rejectsAll},
		"CurvePreferences":      {&tls.Config{CurvePreferences: []tls.CurveID{tls.CurveP521}}, rejectsAll},
		"VerifyConnection":      {&tls.Config{VerifyConnection: func(tls.ConnectionState) error { return rejected }}, rejectsAll},
		"VerifyPeerCertificate": {&tls.Config{VerifyPeerCertificate: func([][]byte, [][]*x509.Certificate) error { return rejected }}, rejectsAll},

		"Rand":                        {&tls.Config{Rand: rand.Reader}, admitsByList},
		"Time":                        {&tls.Config{Time: func() time.Time { return time.Time{} }}, admitsByList},
		"KeyLogWriter":                {&tls.Config{KeyLogWriter: &bytes.Buffer{}}, admitsByList},
		"PreferServerCipherSuites":    {&tls.Config{PreferServerCipherSuites: true}, admitsByList},
		"SessionTicketsDisabled":      {&tls.Config{SessionTicketsDisabled: true}, admitsByList},
		"DynamicRecordSizingDisabled": {&tls.Config{DynamicRecordSizingDisabled: true}, admitsByList},
		"EncryptedClientHelloKeys":    {&tls.Config{EncryptedClientHelloKeys: []tls.EncryptedClientHelloKey{}}, admitsByList},
		"GetEncryptedClientHelloKeys": {&tls.Config{GetEncryptedClientHelloKeys: func(*tls.ClientHelloInfo) ([]tls.EncryptedClientHelloKey, error) { return nil, nil }}, admitsByList},

		// Only clients use these.
		"InsecureSkipVerify":                  {&tls.Config{InsecureSkipVerify: true}, admitsByList},
		"RootCAs":                             {&tls.Config{RootCAs: x509.NewCertPool()}, admitsByList},
		"ServerName":                          {&tls.Config{ServerName: "other"}, admitsByList},
		"GetClientCertificate":                {&tls.Config{GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return nil, rejected }}, admitsByList},
		"ClientSessionCache":                  {&tls.Config{ClientSessionCache: tls.NewLRUClientSessionCache(1)}, admitsByList},
		"Renegotiation":                       {&tls.Config{Renegotiation: tls.RenegotiateFreelyAsClient}, admitsByList},
		"EncryptedClientHelloConfigList":      {&tls.Config{EncryptedClientHelloConfigList: []byte{1}}, admitsByList},
		"EncryptedClientHelloRejectionVerify": {&tls.Config{EncryptedClientHelloRejectionVerify: func(tls.ConnectionState) error { return rejected }}, admitsByList},
	}
	donatest.ExpectClassified(t, donatest.Fields[tls.Config](), table)
	w := newWorld(t, http1Protocol)
	w.share("web")
	for name, setting := range table {
		w.expectServer(name, &http.Server{TLSConfig: setting.config}, setting.want)
	}
	w.expectServer("a callback that accepts", &http.Server{TLSConfig: &tls.Config{VerifyConnection: func(tls.ConnectionState) error { return nil }}}, admitsByList)
}

func TestEveryHTTPServerSetting(t *testing.T) {
	http1 := &http.Protocols{}
	http1.SetHTTP1(true)
	table := map[string]*http.Server{
		"Addr":                         {Addr: "ignored:1"},
		"Handler":                      {},
		"ErrorLog":                     {},
		"DisableGeneralOptionsHandler": {DisableGeneralOptionsHandler: true},
		"TLSConfig":                    {TLSConfig: &tls.Config{}},
		"ReadTimeout":                  {ReadTimeout: time.Minute},
		"ReadHeaderTimeout":            {ReadHeaderTimeout: time.Minute},
		"WriteTimeout":                 {WriteTimeout: time.Minute},
		"IdleTimeout":                  {IdleTimeout: time.Minute},
		"MaxHeaderBytes":               {MaxHeaderBytes: 4096},
		"MaxHeaderValueCount":          {MaxHeaderValueCount: 100},
		"DisableClientPriority":        {DisableClientPriority: true},
		"TLSNextProto":                 {TLSNextProto: map[string]func(*http.Server, *tls.Conn, http.Handler){}},
		"ConnState":                    {ConnState: func(net.Conn, http.ConnState) {}},
		"BaseContext":                  {BaseContext: func(net.Listener) context.Context { return t.Context() }},
		"ConnContext":                  {ConnContext: func(context.Context, net.Conn) context.Context { return t.Context() }},
		"HTTP2":                        {HTTP2: &http.HTTP2Config{MaxConcurrentStreams: 1}},
		"Protocols":                    {Protocols: http1},
	}
	donatest.ExpectClassified(t, donatest.Fields[http.Server](), table)
	w := newWorld(t, http1Protocol)
	w.share("web")
	for name, server := range table {
		w.expectServer(name, server, admitsByList)
	}
	w.expectServer("TLSNextProto", &http.Server{TLSNextProto: map[string]func(*http.Server, *tls.Conn, http.Handler){"other": nil}}, isAnError)
}

func TestHTTPCallerCannotTurnOffMTLS(t *testing.T) {
	w := newWorld(t, http1Protocol)
	w.serve(dona.ServerConfig{AllowPlaintext: true})
	c := w.callerOf(w.dial(w.ca.Source("/svc/web"), dona.WithMTLS(), dona.WithCaller("web", "")))
	for name, base := range map[string]*http.Transport{
		"DialTLS":         {DialTLS: net.Dial},
		"DialTLSContext":  {DialTLSContext: (&net.Dialer{}).DialContext},
		"TLSClientConfig": {TLSClientConfig: &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS10}},
	} {
		c.http = &http.Client{Transport: c.client.Transport(dona.TransportConfig{Base: base})}
		if got := c.call(); !strings.Contains(got, "caller=web ") {
			t.Errorf("%s: got %q", name, got)
		}
		c.http.CloseIdleConnections()
	}
	ingress, err := c.client.Ingress(dona.IngressConfig{Service: "pay", Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: "pay"}) }})
	w.must(err)
	response := httptest.NewRecorder()
	ingress.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/", nil))
	w.expect(response.Body.String(), "caller=web ")
}

// plaintextBundle also adds metadata to each call.
type plaintextBundle struct{ credentials.Bundle }

func (b plaintextBundle) PerRPCCredentials() credentials.PerRPCCredentials { return b }

func (plaintextBundle) RequireTransportSecurity() bool { return false }

func (plaintextBundle) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"token": "secret"}, nil
}

func TestGRPCCredentialsCannotTurnOffMTLS(t *testing.T) {
	w := newWorld(t, grpcProtocol)
	tokens := make(chan []string, 1)
	record := grpc.StreamInterceptor(func(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		tokens <- metadata.ValueFromIncomingContext(stream.Context(), "token")
		return next(server, stream)
	})
	server, err := donagrpc.NewServer(w.dial(w.ca.Source("/svc/pay")), dona.ServerConfig{AllowPlaintext: true}, w.grpcHandler(), record, grpc.Creds(insecure.NewCredentials()))
	w.must(err)
	listener := w.listen()
	go server.Serve(listener) //nolint:errcheck // it ends with Stop
	defer server.Stop()
	w.register("pay", listener.Addr().String())
	c := w.caller("web", dona.WithMTLS())
	for token, option := range map[string]grpc.DialOption{"": grpc.WithInsecure(), "secret": grpc.WithCredentialsBundle(plaintextBundle{insecure.NewBundle()})} {
		conn, err := grpc.NewClient("dona:///pay", option, grpc.WithResolvers(donagrpc.Resolver(c.client, donagrpc.Config{})))
		w.must(err)
		(&caller{w: w, grpc: conn}).await("caller=web ")
		if got := strings.Join(<-tokens, ","); got != token {
			t.Errorf("got the token %q, want %q", got, token)
		}
		w.must(conn.Close())
	}
}

func TestGRPCServerCannotSkipAuthorization(t *testing.T) {
	w := newWorld(t, grpcProtocol)
	client := w.dial(w.ca.Source("/svc/pay"))
	_, err := donagrpc.NewServer(client, dona.ServerConfig{}, grpc.InTapHandle(func(ctx context.Context, _ *tap.Info) (context.Context, error) { return ctx, nil }))
	w.expect(fmt.Sprint(err), "grpc.InTapHandle")

	server, err := donagrpc.NewServer(client, dona.ServerConfig{}, w.grpcHandler())
	w.must(err)
	defer server.Stop()
	plain := &http.Server{Handler: server, Protocols: &http.Protocols{}}
	plain.Protocols.SetUnencryptedHTTP2(true)
	listener := w.listen()
	go plain.Serve(listener) //nolint:errcheck // it ends with Close
	defer plain.Close()
	w.register("pay", listener.Addr().String())
	w.caller("web").expect("instead of ServeHTTP")
	if n := w.handled.Load(); n != 0 {
		t.Errorf("the handler has run %d times", n)
	}
}
