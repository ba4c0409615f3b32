// Package proxy is the server behind dona proxy. Routing and forwarding are done by
// dona.Ingress; this package adds what a public listener needs: TLS, limits for slow
// clients, trusted forwarding headers, metrics, an access log and graceful shutdown.
package proxy

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/cmd/internal/logqueue"
	"github.com/dodona-project/dodona/sdk/dona"
)

const (
	headerTimeout  = 10 * time.Second // also limits the TLS handshake
	maxHeaderBytes = 64 << 10
	idleTimeout    = 620 * time.Second // above the 600 s for which cloud load balancers reuse connections
	abortWait      = 2 * time.Second   // for handlers to return after their connections were closed
)

// Config configures a Server.
type Config struct {
	Ingress        dona.IngressConfig // the server sets Request and Rewrite
	Targeting      Targeting
	TrustedProxies []netip.Prefix // peers whose forwarding headers are kept
	Certificate    *Certificate   // nil = plaintext

	MaxConnections  int           // required
	ClientTimeout   time.Duration // required; for each read of a request body and each write
	MaxBodyBytes    int64         // 0 = unlimited
	ShutdownDelay   time.Duration // between failing readiness and closing the listener
	ShutdownTimeout time.Duration // for requests in flight

	AccessLog io.Writer // nil = none
	Log       *slog.Logger
}

// Server is a reverse proxy. Call Serve once.
type Server struct {
	config    Config
	client    *dona.Client
	ingress   *dona.Ingress
	metrics   *metrics
	accessLog *logqueue.Queue // nil = none
	warnings  *rate.Limiter

	inFlight atomic.Int64
	stopping atomic.Bool
}

// New returns a server that routes with client.
func New(client *dona.Client, config Config) (*Server, error) {
	s := &Server{config: config, client: client, warnings: rate.NewLimiter(1, 10)}
	config.Ingress.Request, config.Ingress.Rewrite = config.Targeting.request, s.rewrite
	var err error
	if s.ingress, err = client.Ingress(config.Ingress); err != nil {
		return nil, err
	}
	s.metrics = newMetrics(s)
	return s, nil
}

// Ready waits until the routing configuration has been loaded.
func (s *Server) Ready(ctx context.Context) error { return s.ingress.Ready(ctx) }

// Serve proxies requests on public, and serves metrics and health checks on admin,
// which may be nil. When ctx ends it shuts down gracefully and returns nil.
func (s *Server) Serve(ctx context.Context, public, admin *net.TCPListener) error {
	if s.config.AccessLog != nil {
		s.accessLog = logqueue.AccessLog(s.config.AccessLog, s.config.Log)
		defer s.accessLog.Close()
	}
	var work sync.WaitGroup
	defer work.Wait()
	// Ending this context cancels every request and closes every connection.
	running, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	failed := make(chan error, 2)
	if admin != nil {
		server := s.httpServer(s.adminHandler())
		server.ReadTimeout, server.WriteTimeout = headerTimeout, headerTimeout
		defer func() { _ = server.Close() }()
		work.Go(func() { failed <- server.Serve(admin) })
	}

	server := s.httpServer(http.HandlerFunc(s.handle))
	server.BaseContext = func(net.Listener) context.Context { return running }
	server.Protocols = &http.Protocols{}
	server.Protocols.SetHTTP1(true)
	limited := s.limit(running, public)
	if cert := s.config.Certificate; cert != nil {
		server.Protocols.SetHTTP2(true)
		server.TLSConfig = &tls.Config{GetCertificate: cert.get, MinVersion: tls.VersionTLS12}
		work.Go(func() { cert.watch(running, s.config.Log) })
		work.Go(func() { failed <- server.ServeTLS(limited, "", "") })
	} else {
		server.Protocols.SetUnencryptedHTTP2(true)
		work.Go(func() { failed <- server.Serve(limited) })
	}

	var err error
	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	s.shutdown(server, abort)
	return err
}

func (s *Server) httpServer(handler http.Handler) *http.Server {
	return &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: min(headerTimeout, s.config.ClientTimeout),
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          log.New(serverLog{s}, "", 0),

		DisableGeneralOptionsHandler: true, // it would read a request body without a timeout
	}
}

func (s *Server) shutdown(server *http.Server, abort func()) {
	s.stopping.Store(true)
	s.config.Log.Info("shutting down", "in_flight", s.inFlight.Load())
	time.Sleep(s.config.ShutdownDelay)
	deadline := time.Now().Add(s.config.ShutdownTimeout)
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	_ = server.Shutdown(ctx)
	s.awaitRequests(deadline) // Shutdown does not wait for upgraded connections
	if n := s.inFlight.Load(); n > 0 {
		s.config.Log.Warn("shutdown timeout reached; closing the remaining connections", "in_flight", n)
	}
	abort()
	s.awaitRequests(time.Now().Add(abortWait))
}

func (s *Server) awaitRequests(deadline time.Time) {
	for s.inFlight.Load() > 0 && time.Now().Before(deadline) {
		time.Sleep(10 * time.Millisecond)
	}
}

// warn logs a problem that can occur on every request, at a limited rate.
func (s *Server) warn(message string, args ...any) {
	if s.warnings.Allow() {
		s.config.Log.Warn(message, args...)
	}
}

// serverLog receives the error log of net/http.
type serverLog struct{ server *Server }

func (l serverLog) Write(line []byte) (int, error) {
	l.server.warn("HTTP server error", "error", strings.TrimSpace(string(line)))
	return len(line), nil
}
