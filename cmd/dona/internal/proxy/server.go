// Package proxy is the server behind dona proxy and the HTTP ports of dona run. Routing and forwarding are done by
// package ingress; this package adds what a public listener needs: TLS, limits for slow
// clients, trusted forwarding headers, metrics, an access log and graceful shutdown. On Linux
// it serves ordinary HTTP/1.1 requests itself, and leaves all others to net/http.
package proxy

import (
	"context"
	"errors"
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

	"golang.org/x/net/netutil"
	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/cmd/dona/internal/proxy/autotls"
	"github.com/dodona-project/dodona/cmd/dona/internal/proxy/endpoint"
	"github.com/dodona-project/dodona/cmd/internal/certfile"
	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/ingress"
	"github.com/dodona-project/dodona/internal/process/logqueue"
	"github.com/dodona-project/dodona/sdk/dona"
)

const (
	maxHeaderBytes = 64 << 10
	idleTimeout    = 620 * time.Second // above the 600 s for which cloud load balancers reuse connections
	shutdownGrace  = 2 * time.Second   // for a request that is on its way on an idle connection
	abortWait      = 2 * time.Second   // for handlers to return after their connections were closed
)

var headerTimeout = 10 * time.Second // also limits the TLS handshake; tests extend it

// Config configures a Server.
type Config struct {
	Ingress        ingress.Config // the server sets Request and Rewrite
	Targeting      Targeting
	TrustedProxies []netip.Prefix        // peers whose forwarding headers are kept
	Certificate    *certfile.Certificate // nil = plaintext, unless ACME is set
	ACME           *autotls.Manager      // nil = no automatic certificates
	Sites          string                // a file of package sitefile, which is reloaded on change; optional
	NoVia          bool                  // do not add this proxy to the Via header
	Compress       bool                  // compress text responses with zstd or gzip

	MaxConnections  int           // required
	MaxRequests     int64         // in flight; 0 = unlimited
	ClientTimeout   time.Duration // required; for each read of a request body and each write
	MaxBodyBytes    int64         // 0 = unlimited
	BufferBytes     int64         // buffer request bodies, and reject larger ones; 0 = stream them
	ShutdownDelay   time.Duration // between failing readiness and closing the listener
	ShutdownTimeout time.Duration // for requests in flight

	AccessLog io.Writer // nil = none
	Log       *slog.Logger
}

// Server is a reverse proxy. Call Serve once.
type Server struct {
	config    Config
	client    *dona.Client
	ingress   *ingress.Ingress
	sites     sites
	metrics   *metrics // nil = none
	open      connSet
	accessLog *logqueue.Queue // nil = none
	warnings  *rate.Limiter
	buffers   bodyBuffers
	stalled   stalledStreams

	members    map[string]*Server // the servers of Join, by service
	membership *membership        // nil unless this is one of them
	inbound    *inbound           // nil unless this is the mTLS port of an application
	call       *callPort          // nil unless this is a local port on loopback

	besideApplication bool // it is one of the ports of dona run

	collectedBytes atomic.Int64 // of the bodies that are compressed in one step

	inFlight    atomic.Int64
	headerBytes atomic.Int64 // of the HTTP/2 requests in flight
	extraBytes  atomic.Int64 // of the streams beyond the ordinaryStreams of each connection
	stopping    atomic.Bool  // responses close their connection
	unready     atomic.Bool
	advised     atomic.Bool // --trusted-proxy has been suggested
}

func (s *Server) newIngress(config ingress.Config) (*ingress.Ingress, error) {
	return ingress.New((*client.Client)(s.client), config)
}

// New returns a server that routes with c.
func New(c *dona.Client, config Config) (*Server, error) {
	s := &Server{client: c, warnings: rate.NewLimiter(1, 10), members: map[string]*Server{}}
	config.Ingress.Request, config.Ingress.Rewrite = config.Targeting.request, s.rewrite
	config.Ingress.Plaintext, s.buffers.limit = endpoint.Transports, config.BufferBytes
	config.Ingress.NoUploadTimeout = true // ClientTimeout applies
	s.config, s.sites.byService = config, map[string]*site{}
	var err error
	if s.ingress, err = s.newIngress(config.Ingress); err != nil {
		return nil, err
	}
	if config.Sites != "" {
		if err := s.loadSites(); err != nil {
			return nil, err
		}
	}
	s.metrics = newMetrics(s)
	s.Register(expiryCollector{s})
	return s, nil
}

// Ready waits until the routing configuration has been loaded.
func (s *Server) Ready(ctx context.Context) error { return s.ingress.Ready(ctx) }

// Serve proxies requests on public, serves metrics and health checks on admin, and redirects to
// HTTPS on redirect. Only public is required. When ctx ends it shuts down gracefully and returns nil.
func (s *Server) Serve(ctx context.Context, public net.Listener, admin, redirect *net.TCPListener) error {
	if s.config.AccessLog != nil {
		s.accessLog = logqueue.AccessLog(s.config.AccessLog, s.config.Log)
		defer s.accessLog.Close()
	}
	var work sync.WaitGroup
	defer work.Wait()
	// Ending this context cancels every request and closes every connection.
	running, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	failed := make(chan error, 4+len(s.members))
	if admin != nil {
		defer serveAuxiliary(s.httpServer(s.adminHandler()), admin, failed)()
	}
	if redirect != nil {
		server := s.redirectServer(public.Addr().(*net.TCPAddr).Port)
		defer serveAuxiliary(server, netutil.LimitListener(redirect, s.config.MaxConnections), failed)()
	}

	server := s.httpServer(http.HandlerFunc(s.handle))
	server.BaseContext = func(net.Listener) context.Context { return running }
	server.ConnState = trackIdle
	server.ConnContext = s.connContext
	server.HTTP2 = &http.HTTP2Config{
		MaxConcurrentStreams:          max(s.config.MaxConnections, ordinaryStreams),
		MaxReceiveBufferPerStream:     hop.StreamWindow,
		MaxReceiveBufferPerConnection: hop.ConnectionWindow, // stalledStreams limits the memory
		MaxReadFrameSize:              16 << 10,             // a Go client holds such a buffer for each stream, and 512 KiB by default
	}
	if s.besideApplication {
		server.MaxHeaderValueCount = maxHeaderBytes // only the size is limited
	}
	server.Protocols = &http.Protocols{}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetHTTP2(s.config.Secure() || s.inbound != nil)
	server.Protocols.SetUnencryptedHTTP2(!s.config.Secure())
	l := &listener{
		Listener: public, server: s, handler: server.Handler, running: context.WithValue(running, http.ServerContextKey, server),
		slots: make(chan struct{}, s.config.MaxConnections), others: make(chan net.Conn), tls: s.config.tlsConfig(),
	}
	l.closed, l.close = context.WithCancel(running)
	var drain context.CancelFunc
	l.draining, drain = context.WithCancel(running)
	defer drain()
	if cert := s.config.Certificate; cert != nil {
		work.Go(func() { cert.Watch(running, s.config.Log) })
	}
	if s.config.ACME != nil {
		s.config.ACME.Start(running)
	}
	if s.config.Secure() {
		work.Go(func() { s.reportCertificates(running) })
	}
	if s.config.Sites != "" {
		work.Go(func() { s.watchSites(running) })
	}
	if s.membership != nil {
		work.Go(func() { s.membership.closeUnused(l) })
	}
	leave, awaitMembers := s.serveMembers(failed)
	defer awaitMembers()
	work.Go(func() { failed <- server.Serve(l) })
	work.Go(func() { failed <- l.admit(); drain() })

	var err error
	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	s.stopping.Store(true)
	leave()
	if !s.besideApplication {
		s.config.Log.Info("shutting down", "in_flight", s.inFlight.Load())
	}
	if !errors.Is(context.Cause(ctx), ErrReplaced) {
		s.unready.Store(true)
		time.Sleep(s.config.ShutdownDelay)
	} else if admin != nil {
		_ = admin.Close()
	}
	_, _ = public.Close(), redirect.Close() // Close accepts a nil receiver
	<-l.draining.Done()
	if s.inbound != nil && !s.inbound.probe() { // no request that is on its way could be served
		s.open.closeIdle()
	}
	s.shutdown(server, l, abort)
	return err
}

// connContext adds to the context of a connection's requests.
func (s *Server) connContext(ctx context.Context, conn net.Conn) context.Context {
	if s.inbound == nil {
		return context.WithValue(ctx, streamCountKey{}, new(atomic.Int64))
	}
	return context.WithValue(ctx, originKey{}, &clientOf(conn).origin)
}

func (s *Server) headerTimeout() time.Duration { return min(headerTimeout, s.config.ClientTimeout) }

func (s *Server) httpServer(handler http.Handler) *http.Server {
	return &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: s.headerTimeout(),
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          log.New(serverLog{s}, "", 0),

		DisableGeneralOptionsHandler: true, // it would read a request body without a timeout
	}
}

func (s *Server) shutdown(server *http.Server, l *listener, abort func()) {
	deadline := time.Now().Add(s.config.ShutdownTimeout)
	// Shutdown drops the requests that net/http has not started, so let them arrive first. A new
	// connection that has sent nothing yet extends this wait, for at most its header timeout.
	quiet := time.Now()
	await(deadline, func() bool {
		if l.silent.Load() > 0 {
			quiet = time.Now()
		}
		return l.waiting.Load() == 0 && len(l.slots) == 0 || time.Since(quiet) >= shutdownGrace
	})
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	_ = server.Shutdown(ctx)
	finished := func() bool { return len(l.slots) == 0 && s.inFlight.Load() == 0 }
	await(deadline, finished)
	if n := s.inFlight.Load(); n > 0 {
		s.config.Log.Warn("shutdown timeout reached; closing the remaining connections", "in_flight", n)
	}
	abort()
	await(time.Now().Add(abortWait), finished)
}

func await(deadline time.Time, done func() bool) {
	for !done() && time.Now().Before(deadline) {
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
