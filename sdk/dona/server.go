package dona

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"

	"golang.org/x/net/http/httpguts"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/protocol"
)

// ServerConfig configures [Client.Serve] and donagrpc.NewServer. The zero value admits only the
// workloads with which the service is shared, over mTLS.
type ServerConfig struct {
	// AllowPlaintext also admits every caller that presents no certificate, and logs its address.
	// Set it until all callers use [WithMTLS].
	AllowPlaintext bool
	// HealthPaths are served to anyone, because health checks have no identity. Each is an exact
	// path for GET and HEAD requests, or the full name of a method for donagrpc.NewServer. That
	// always serves /grpc.health.v1.Health/Check; list it if your HTTP handler serves it.
	HealthPaths []string
	// UnitFrom lists the services whose forwarded unit is trusted; "*" stands for every caller
	// that is admitted over mTLS. The request's context then carries that unit, as after
	// [NewContext]. List only services that use [WithUnitForwarding], because another might pass
	// on the header of an outside client.
	UnitFrom []string
}

// CallerFromContext returns the service that has made the request, as its certificate proves. It
// returns "" if the request was admitted by AllowPlaintext or HealthPaths alone, or if the server
// is not one of [Client.Serve] or donagrpc.NewServer.
func CallerFromContext(ctx context.Context) string { return mtls.CallerFromContext(ctx) }

// Serve is like server.Serve(listener), with mTLS. It presents the SVID of [WithIdentity], and
// admits the workloads that the sharing rule of that SVID's service lists, or all of them if there
// is no rule. Other callers get status 403, and a revoked certificate fails the handshake. A caller
// that loses its access also loses its open connections.
//
// While no host is reachable, the last list applies, from memory or the disk cache. A server that
// has never had one responds 503, and fails its health checks unless it has AllowPlaintext.
//
// Serve wraps server.Handler and server.ConnContext, so use each server with one listener only.
// server.TLSConfig applies in addition to mTLS. A field that conflicts with it, such as a certificate
// or ClientCAs, results in an error. By default, HTTP/2 is also accepted in plaintext.
func (c *Client) Serve(server *http.Server, listener net.Listener, config ServerConfig) error {
	secured, err := c.newServer(mtls.ServerConfig(config))
	if conflict := checkServer(server); conflict != nil {
		err = fmt.Errorf("serve mTLS: %w", conflict)
	}
	if err != nil {
		_ = listener.Close() // as server.Serve does
		return err
	}
	c.noteListener(listener.Addr())
	handler := &authorizingHandler{server: secured, next: server.Handler}
	if handler.next == nil {
		handler.next = http.DefaultServeMux
	}
	server.Handler = handler
	server.ConnContext = withOrigin(server.ConnContext)
	if server.Protocols == nil && server.TLSNextProto == nil {
		// Otherwise the requests on a connection that package h2c takes over would not pass the handler above.
		server.Protocols = &http.Protocols{}
		server.Protocols.SetHTTP1(true)
		server.Protocols.SetHTTP2(true)
		server.Protocols.SetUnencryptedHTTP2(true)
	}
	return server.Serve(secured.Gate.Listener(listener, server.TLSConfig.Clone(), func() []string { return protocolsOf(server) }))
}

func (c *Client) newServer(config mtls.ServerConfig) (*mtls.Server, error) {
	if err := config.Check(); err != nil {
		return nil, err
	}
	gate, err := c.openGate()
	if err != nil {
		return nil, fmt.Errorf("serve mTLS: %w", err)
	}
	return &mtls.Server{ServerConfig: config, Gate: gate}, nil
}

type originKey struct{}

type connContextFunc = func(context.Context, net.Conn) context.Context

func withOrigin(next connContextFunc) connContextFunc {
	return func(ctx context.Context, conn net.Conn) context.Context {
		if next != nil {
			ctx = next(ctx, conn) // first, because it may return an unrelated context
		}
		return context.WithValue(ctx, originKey{}, mtls.OriginOf(conn))
	}
}

// authorizingHandler passes the requests that its server admits to the application's handler.
type authorizingHandler struct {
	server *mtls.Server
	next   http.Handler
}

func (h *authorizingHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx := r.Context()
	if httpguts.HeaderValuesContainsToken(r.Header["Upgrade"], "h2c") {
		delete(r.Header, "Upgrade") // the client continues with HTTP/1.1, where each request is authorized
	}
	origin, _ := ctx.Value(originKey{}).(mtls.Origin)
	admission, err := h.server.Admit(mtls.Call{Origin: origin, IsHealthCheck: h.isHealthCheck(r), UnitHeader: r.Header[protocol.UnitHeader]})
	if errors.Is(err, mtls.ErrNoList) {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	delete(r.Header, protocol.UnitHeader) // or a handler that copies headers would pass it to anyone
	h.next.ServeHTTP(w, r.WithContext(admission.Context(ctx)))
}

// isHealthCheck excludes upgrades, after which a connection could carry any request.
func (h *authorizingHandler) isHealthCheck(r *http.Request) bool {
	path := r.URL.EscapedPath()
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead || path == grpc_health_v1.Health_Check_FullMethodName
	return isRead && len(r.Header["Upgrade"]) == 0 && slices.Contains(h.server.HealthPaths, path)
}
