package api_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/identity/access"
	"github.com/dodona-project/dodona/host/pool/rest"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	controlPlane = "/dona.v1.ControlPlane/"
	getCaller    = donav1.Access_GetCaller_FullMethodName

	extractionToken = "test"
	extractionLine  = "scraper:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08\n"

	rolesFile = `identities:
  - {id: spiffe://example.org/ns/shop/sa/*, role: workload}
  - {id: spiffe://example.org/ns/shop/sa/ci, role: deployer, services: [web, pr-*]}
  - {id: spiffe://example.org/ns/egress/sa/gateway, role: worker, environment: prod, name: w1}
  - {id: spiffe://example.org/svc/dashboard, role: viewer}
  - {id: spiffe://example.org/*/root, role: admin}
  - {id: spiffe://example.org/person/ci-*, role: deployer, services: [ci]}
`
)

// denyList is an in-memory api.Revocations.
type denyList struct {
	ids     sync.Map
	changed func()
}

func (d *denyList) OnChange(f func()) { d.changed = f }

func (d *denyList) Revoked(id string, _ *x509.Certificate) bool {
	_, ok := d.ids.Load(id)
	return ok
}

// site is an mTLS edge with an HTTPS listener.
type site struct {
	*edge
	ca      *svidtest.CA
	https   string
	access  donav1.AccessClient
	revoked denyList
}

func tempFile(t *testing.T, text string) string {
	name := filepath.Join(t.TempDir(), "file")
	fatal(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}

func newSite(t *testing.T, options ...option) *site {
	s := &site{ca: svidtest.NewCA(t, domain)}
	roles, err := access.LoadMapping(tempFile(t, rolesFile), domain)
	fatal(t, err)
	own, trust := s.ca.Source("/host/h1"), spiffeid.RequireTrustDomainFromString(domain)
	var given setup
	for _, set := range options {
		set(&given)
	}
	if given.shared == nil {
		options = append(options, withIssuer(identity.Options{TTL: time.Hour, MinTTL: time.Minute}))
	}
	s.edge = newEdge(t, append(options, serving(func(o *api.Options) {
		o.Dev, o.Identity, o.TrustDomain, o.Roles, o.Revocations = false, own, trust, roles, &s.revoked
		if given.edit != nil {
			given.edit(o)
		}
	}, grpc.WithTransportCredentials(mtls(s.ca.Source("/admin/ann")))))...)
	s.access = donav1.NewAccessClient(s.conn)
	tokens, err := rest.OpenTokens(tempFile(t, extractionLine), nil)
	fatal(t, err)
	mux := http.NewServeMux()
	mux.Handle("/", s.api.HTTP)
	mux.Handle("/v1/", rest.New(rest.Options{Pool: s.pool, Tokens: tokens, Admit: s.api.AdmitREST}))
	mux.Handle("/metrics", s.api.ProtectMetrics(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	fatal(t, err)
	server := &http.Server{Handler: mux, TLSConfig: api.HTTPServerTLS(own, trust)}
	go func() { _ = server.ServeTLS(listener, "", "") }()
	t.Cleanup(func() { _ = server.Close() })
	s.https = listener.Addr().String()
	return s
}

func (s *site) newToken(role string, services ...string) *donav1.CreateApiTokenReply {
	reply, err := s.access.CreateApiToken(ctx(s.t), &donav1.CreateApiTokenRequest{Name: "ci", Role: role, Services: services})
	fatal(s.t, err)
	return reply
}

// user is one credential with a client for each transport.
type user struct {
	*site
	token    string
	http     *http.Client
	overHTTP *grpc.ClientConn
	overGRPC *grpc.ClientConn // nil without a certificate
}

// login takes the path of a SPIFFE ID, a bearer token or nothing.
func (s *site) login(credential string, edits ...func(*x509.Certificate)) *user {
	u := &user{site: s, token: credential}
	var config *tls.Config
	if strings.HasPrefix(credential, "/") {
		src := s.ca.Source(credential, edits...)
		config, u.token, u.overGRPC = tlsconfig.MTLSClientConfig(src, src, tlsconfig.AuthorizeAny()), "", s.as(mtls(src))
	} else {
		config = tlsconfig.TLSClientConfig(s.ca.Bundle(), tlsconfig.AuthorizeAny())
	}
	u.http = &http.Client{Transport: &http.Transport{TLSClientConfig: config}}
	var err error
	u.overHTTP, err = grpc.NewClient(s.https, grpc.WithTransportCredentials(credentials.NewTLS(config)), grpc.WithPerRPCCredentials(u))
	fatal(s.t, err)
	s.t.Cleanup(func() { _ = u.overHTTP.Close(); u.http.CloseIdleConnections() })
	return u
}

func (u *user) RequireTransportSecurity() bool { return true }

func (u *user) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	if u.token == "" {
		return nil, nil
	}
	return map[string]string{"authorization": "Bearer " + u.token}, nil
}

// send makes a request with pairs of extra headers. The body stays open until the test ends.
func (u *user) send(method, path string, body io.Reader, headers ...string) (int, *json.Decoder) {
	u.t.Helper()
	req, err := http.NewRequestWithContext(ctx(u.t), method, "https://"+u.https+path, body)
	fatal(u.t, err)
	req.Header.Set("Content-Type", "application/json")
	if u.token != "" {
		req.Header.Set("Authorization", "Bearer "+u.token)
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	resp, err := u.http.Do(req)
	fatal(u.t, err)
	u.t.Cleanup(func() { _ = resp.Body.Close() })
	return resp.StatusCode, json.NewDecoder(resp.Body)
}

type wireError struct {
	Code    connect.Code
	Message string
}

func (e wireError) status() error { return status.Error(codes.Code(e.Code), e.Message) }

// json calls an RPC and returns its first message.
func (u *user) json(method, body string) (string, error) {
	u.t.Helper()
	code, reply := u.send(http.MethodPost, method, strings.NewReader(body))
	if code != http.StatusOK {
		var failure wireError
		fatal(u.t, reply.Decode(&failure))
		return "", failure.status()
	}
	var first json.RawMessage
	err := reply.Decode(&first)
	return string(first), err
}

// watchAll opens a status watch of web on every transport. The result waits for all of
// them to fail with a message.
func (u *user) watchAll() (expectEnd func(message string)) {
	code, lines := u.send(http.MethodPost, controlPlane+"WatchStatus", strings.NewReader(`{"service":"web"}`))
	if code != http.StatusOK {
		u.t.Fatalf("WatchStatus returned %d", code)
	}
	receivers := []func() error{func() error {
		var line struct{ Error wireError }
		fatal(u.t, lines.Decode(&line))
		return line.Error.status()
	}}
	for _, conn := range []*grpc.ClientConn{u.overHTTP, u.overGRPC} {
		if conn != nil {
			watch, err := donav1.NewControlPlaneClient(conn).WatchStatus(ctx(u.t), &donav1.GetStatusRequest{Service: "web"})
			fatal(u.t, err)
			receivers = append(receivers, func() error { _, err := watch.Recv(); return err })
		}
	}
	for _, receive := range receivers {
		fatal(u.t, receive())
	}
	return func(message string) {
		u.t.Helper()
		for _, receive := range receivers {
			var err error
			for err == nil {
				err = receive()
			}
			refused(u.t, "the end of a watch", err, codes.Unauthenticated, message)
		}
	}
}

func (e *edge) createServices(names ...string) {
	for _, name := range names {
		_, err := e.client.SetFlag(ctx(e.t), flagRule(func(r *donav1.FlagRule) { r.Service = name }))
		fatal(e.t, err)
	}
}
