// Package httpserver serves a host's HTTP listeners: health checks, metrics, the console,
// the API's HTTP routes and profiles. Package host starts and stops it.
package httpserver

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/store"
)

// Options configure a Server.
type Options struct {
	Config  *config.Config
	MTLS    bool // http.listen uses TLS
	Metrics *prometheus.Registry
	Logger  hclog.Logger

	// The inputs of the health checks. Each function returns reasons for not being ready.
	Store           store.Store
	Stopping        <-chan struct{}
	Waiting         func() []string
	PluginsNotReady func() []string
}

// A Server serves a host's HTTP listeners. Call its methods from one goroutine.
type Server struct {
	o       Options
	metrics http.Handler
	api     atomic.Pointer[apiRoutes] // nil before Mount

	main     *http.Server
	mainDone sync.WaitGroup

	aux      []*http.Server
	auxAddrs map[string]string
	auxDone  sync.WaitGroup
}

// New returns a Server that is not listening yet.
func New(o Options) *Server {
	return &Server{o: o, metrics: promhttp.HandlerFor(o.Metrics, promhttp.HandlerOpts{Registry: o.Metrics}), auxAddrs: map[string]string{}}
}

// Start serves all routes on l until Stop, and sends the result to done, which must have
// capacity for it. Call Mount first. After Stop, Start can be called with another listener.
func (s *Server) Start(l net.Listener, tlsConfig *tls.Config, done chan<- error) {
	s.main = s.newServer(s.allRoutes(), tlsConfig)
	s.mainDone.Go(func() {
		if s.o.MTLS {
			done <- s.main.ServeTLS(l, "", "") // fails if tlsConfig is nil
		} else {
			done <- s.main.Serve(l)
		}
	})
}

// Stop closes the listener of Start and gives requests in flight a second to finish.
func (s *Server) Stop() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = s.main.Shutdown(ctx)
	_ = s.main.Close()
	s.mainDone.Wait()
}

// StartAux serves http.ops_listen and debug.socket, if they are set. They also work while
// the host waits for its store. Call StopAux even if StartAux fails.
func (s *Server) StartAux() error {
	if address := s.o.Config.OpsListen; address != "" {
		listener, err := net.Listen("tcp", address)
		if err != nil {
			return fmt.Errorf("http.ops_listen: %w; choose another address with --http-ops-listen", err)
		}
		s.serveAux("ops", s.newServer(s.opsRoutes(), nil), listener)
	}
	if path := s.o.Config.DebugSocket; path != "" {
		server, listener, err := listenDebug(path)
		if err != nil {
			return err
		}
		s.serveAux("debug", server, listener)
	}
	return nil
}

func (s *Server) serveAux(name string, server *http.Server, l net.Listener) {
	s.aux, s.auxAddrs[name] = append(s.aux, server), l.Addr().String()
	s.auxDone.Go(func() { _ = server.Serve(l) })
}

// AuxAddrs returns the addresses that StartAux listens on, by their keys in host.json.
func (s *Server) AuxAddrs() map[string]string { return s.auxAddrs }

// StopAux closes the listeners of StartAux and their connections.
func (s *Server) StopAux() {
	for _, server := range s.aux {
		_ = server.Close()
	}
	s.auxDone.Wait()
}

func (s *Server) newServer(mux *http.ServeMux, tlsConfig *tls.Config) *http.Server {
	return &http.Server{
		Handler: mux, TLSConfig: tlsConfig, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second,
		WriteTimeout: 30 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 8 << 10,
		ErrorLog: s.o.Logger.Named("http").StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug}), // one line per failed handshake
	}
}
