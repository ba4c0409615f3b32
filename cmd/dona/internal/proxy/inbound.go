package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/dodona-project/dodona/cmd/dona/internal/proxy/endpoint"
	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/ingress"
	"github.com/dodona-project/dodona/internal/process/appdial"
	"github.com/dodona-project/dodona/internal/protocol"
)

const probeTimeout = time.Second

var keepAlive = []string{client.KeepAlive(idleTimeout)}

// InboundConfig describes the application behind an mTLS port.
type InboundConfig struct {
	Server       *mtls.Server
	Address      string          // on this machine
	Dialer       *appdial.Dialer // for Address
	HealthTarget string          // the path and query of its own health check; may be empty
}

// inbound admits the connections and requests of an application's mTLS port.
type inbound struct {
	InboundConfig
	tls         *tls.Config
	application *ingress.Application
	units       *Units
	listening   atomic.Bool // the application accepted the latest connection
}

type originKey struct{}

// NewInboundPort returns the server that accepts mTLS for an application.
func NewInboundPort(c PortConfig, config InboundConfig) *Server {
	s := c.newServer()
	// HTTP/2 is only for callers that require it, because the application gets the same version.
	protocols := &tls.Config{NextProtos: []string{"http/1.1", "h2"}}
	s.inbound = &inbound{InboundConfig: config, tls: config.Server.Gate.Secure(protocols), units: c.Units}
	refused := func() {
		s.inbound.listening.Store(false)
		s.open.closeIdle()
	}
	s.inbound.application = ingress.NewApplication(config.Address, config.Dialer, endpoint.Transports, refused, c.Log)
	return s
}

// probe reports whether the application may be listening.
func (in *inbound) probe() bool {
	conn, err := net.DialTimeout("tcp", in.Address, probeTimeout)
	if err == nil {
		_ = conn.Close()
	}
	in.listening.Store(err == nil)
	return !inflight.Refused(err)
}

// accept makes the handshake, or closes the connection and returns nil. While the application refuses
// connections, there is no handshake, so that the caller can send any request to another endpoint.
func (in *inbound) accept(ctx context.Context, raw *clientConn) net.Conn {
	if in.listening.Load() || in.probe() {
		if conn, err := in.Server.Gate.Handshake(ctx, raw, in.tls); err == nil {
			raw.origin = mtls.OriginOf(conn)
			return conn
		}
	}
	_ = raw.Close()
	return nil
}

// Forward implements router.
func (in *inbound) Forward(w http.ResponseWriter, r *http.Request, result *ingress.Result) {
	origin := r.Context().Value(originKey{}).(*mtls.Origin)
	isHealthCheck, readsResponse := in.healthCheck(r)
	admission, err := in.Server.Admit(mtls.Call{Origin: *origin, IsHealthCheck: isHealthCheck, UnitHeader: r.Header[protocol.UnitHeader]})
	if err != nil {
		ingress.Reject(w, r, errors.Is(err, mtls.ErrNoList), err.Error(), result)
		return
	}
	if admission.HealthOnly && !readsResponse {
		w = &statusOnly{client: w, header: http.Header{}}
	}
	defer in.units.end(in.units.begin(r.Header, admission.Unit))
	in.application.Forward(w, r, admission, isHealthCheck, result)
}

// healthCheck recognizes the requests that require no identity. The query must match too, because
// with it a path such as / can do anything. After an upgrade, a connection could carry any request.
func (in *inbound) healthCheck(r *http.Request) (is, readsResponse bool) {
	isGRPC := r.RequestURI == grpc_health_v1.Health_Check_FullMethodName
	isRead := r.ContentLength == 0 && (r.Method == http.MethodGet || r.Method == http.MethodHead)
	upgrades := slices.ContainsFunc(r.Header["Upgrade"], func(protocol string) bool { return protocol != "h2c" }) // h2c is not forwarded
	if !isGRPC && !isRead || upgrades {
		return false, false
	}
	if request := in.Server.Gate.HealthRequest(r.RequestURI); request != nil {
		return true, isGRPC || request.GetReadsResponse()
	}
	return r.RequestURI == in.HealthTarget, false
}

// statusOnly withholds a response's headers and body, because a health check's path may be an ordinary page.
type statusOnly struct {
	client http.ResponseWriter
	header http.Header
}

func (s *statusOnly) Header() http.Header { return s.header }

func (s *statusOnly) Write(p []byte) (int, error) { return len(p), nil }

func (s *statusOnly) WriteHeader(status int) {
	if status >= http.StatusOK {
		s.client.WriteHeader(status)
	}
}
