package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"golang.org/x/net/http/httpguts"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/protocol"
)

// Serve implements dona.Client.Serve, which documents it.
func (c *Client) Serve(server *http.Server, listener net.Listener, config mtls.ServerConfig) error {
	secured, err := c.NewServer(config)
	if conflict := checkServer(server); conflict != nil {
		err = fmt.Errorf("serve mTLS: %w", conflict)
	}
	if err != nil {
		_ = listener.Close() // as server.Serve does
		return err
	}
	c.noteListener(listener.Addr())
	handler := &authorizingHandler{server: secured, next: server.Handler, keepAlive: KeepAlive(cmp.Or(server.IdleTimeout, server.ReadTimeout))}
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

// NewServer returns what admits the callers of an HTTP or gRPC server.
func (c *Client) NewServer(config mtls.ServerConfig) (*mtls.Server, error) {
	if err := config.Check(); err != nil {
		return nil, err
	}
	gate, err := c.openGate(false)
	if err != nil {
		return nil, fmt.Errorf("serve mTLS: %w", err)
	}
	return &mtls.Server{ServerConfig: config, Gate: gate, Advertised: &c.advertisesMTLS}, nil
}

// recentCallers returns those that the client's servers have admitted without mTLS, and those that
// they have denied.
func (c *Client) recentCallers() (plaintext []string, denied map[string]uint32) {
	c.mu.Lock()
	gate := c.gate
	c.mu.Unlock()
	if gate == nil {
		return nil, nil
	}
	return gate.PlaintextCallers(), gate.DeniedCallers()
}

// admittedPeople returns the people that a heartbeat reports for the audit log.
func (c *Client) admittedPeople(newStream bool) map[string]uint32 {
	c.mu.Lock()
	gate := c.gate
	c.mu.Unlock()
	if gate == nil {
		return nil
	}
	return gate.AdmittedPeople(newStream)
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
	server    *mtls.Server
	next      http.Handler
	keepAlive string
}

// KeepAlive returns the Keep-Alive header of a server that closes a connection after an idle time,
// or never if that is not positive. It lets a quiet caller keep its connection.
func KeepAlive(idle time.Duration) string {
	const longest = 10 * time.Minute
	if idle <= 0 || idle > longest {
		idle = longest
	}
	return "timeout=" + strconv.Itoa(int(idle/time.Second))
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
	if r.ProtoMajor == 1 && origin.Peer != nil {
		w.Header().Set("Keep-Alive", h.keepAlive)
	}
	h.next.ServeHTTP(w, r.WithContext(admission.Context(ctx)))
}

// isHealthCheck excludes upgrades, after which a connection could carry any request.
func (h *authorizingHandler) isHealthCheck(r *http.Request) bool {
	path := r.URL.EscapedPath()
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead || path == grpc_health_v1.Health_Check_FullMethodName
	return isRead && len(r.Header["Upgrade"]) == 0 && slices.Contains(h.server.HealthPaths, path)
}
