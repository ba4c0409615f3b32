package proxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/proxy/endpoint"
	"github.com/dodona-project/dodona/cmd/internal/joinapi"
	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/ingress"
	"github.com/dodona-project/dodona/sdk/dona"
)

const (
	// joinLease is how long a controller's report that the proxy is in a Service stays valid.
	joinLease = 5 * time.Second
	// A listener without a request for quietTime is no longer in any load balancer.
	quietTime = 3 * time.Second
	// maxLeaveWait limits a shutdown's wait for that.
	maxLeaveWait = 15 * time.Second

	// An endpoint must accept a connection once in each reachInterval.
	reachInterval = 5 * time.Second
	reachTimeout  = 250 * time.Millisecond
	reachAttempts = 3
)

// membership is the state of a listener that dona-kube adds to a Kubernetes Service during a canary.
type membership struct {
	listener                      *net.TCPListener
	confirmed, requested, reached moment
	used                          moment // like requested, but without scrapes and probes
	probePaths                    atomic.Pointer[[]string]
}

// A moment is the time of the latest occurrence of something. It is safe for concurrent use.
type moment struct{ sinceEpoch atomic.Int64 }

func (m *moment) set() { m.sinceEpoch.Store(int64(time.Since(epoch))) }

func (m *moment) within(d time.Duration) bool {
	at := time.Duration(m.sinceEpoch.Load())
	return at != 0 && time.Since(epoch)-at < d
}

// withdrawn is false for the main listener, which has no membership.
func (m *membership) withdrawn() bool { return m != nil && !m.confirmed.within(joinLease) }

func (m *membership) unused() bool { return m.withdrawn() && !m.requested.within(quietTime) }

// Join adds a listener that stands in for a pod of a service. Its callers reach the pods directly
// with their other requests, so it adds no header, cookie, size limit or upstream timeout.
// Call it before Serve.
func (s *Server) Join(service string, l *net.TCPListener) (err error) {
	member := s.newMember(service, l)
	s.members[service] = member
	member.ingress, err = s.newIngress(ingress.Config{
		Service: service, Rewrite: restoreHeaders, Plaintext: endpoint.Transports,
		IdleTimeout: s.config.Ingress.IdleTimeout, Failure: s.config.Ingress.Failure,
		TLS: func(string) *tls.Config { return nil }, // its callers must not get the proxy's identity
	})
	return err
}

func (s *Server) newMember(service string, l *net.TCPListener) *Server {
	return &Server{client: s.client, metrics: s.metrics, warnings: s.warnings, membership: &membership{listener: l}, config: Config{
		MaxConnections: s.config.MaxConnections, ClientTimeout: s.config.ClientTimeout, ShutdownTimeout: s.config.ShutdownTimeout,
		TrustedProxies: s.config.TrustedProxies, Log: s.config.Log.With("join", service),
	}}
}

// Bypassed reports whether a load balancer sends the client's other requests directly to the pods.
func (w *response) Bypassed() bool { return w.server.membership != nil && w.ForwardedClient() != "" }

// restoreHeaders undoes the changes that the ingress has made to a request.
func restoreHeaders(p *httputil.ProxyRequest) {
	p.Out.URL.RawQuery = p.In.URL.RawQuery
	for _, name := range []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		if delete(p.Out.Header, name); len(p.In.Header[name]) > 0 {
			p.Out.Header[name] = p.In.Header[name]
		}
	}
}

// serveMembers serves the listeners of Join. After leave, each keeps serving until it has been
// removed from its Service, and wait returns when all have stopped.
func (s *Server) serveMembers(failed chan<- error) (leave, wait func()) {
	leaving := make(chan struct{})
	var members sync.WaitGroup
	for _, member := range s.members {
		member.accessLog = s.accessLog
		ctx, stop := context.WithCancel(context.Background())
		members.Go(func() { failed <- member.Serve(ctx, member.membership.listener, nil, nil) })
		members.Go(func() {
			defer stop()
			<-leaving
			deadline := time.Now().Add(maxLeaveWait)
			time.Sleep(s.config.ShutdownDelay) // a controller may be adding it at this moment
			await(deadline, member.membership.unused)
		})
	}
	return func() { close(leaving) }, members.Wait
}

// closeUnused closes idle connections after a withdrawal, so that callers return to the pods.
func (m *membership) closeUnused(l *listener) {
	for {
		select {
		case <-l.running.Done():
			return
		case <-time.After(quietTime):
		}
		for m.unused() {
			conn := l.server.open.takeIdlest()
			if conn == nil {
				break
			}
			_ = conn.Close()
		}
	}
}

func (s *Server) serveJoinStatus(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("service")
	member := s.members[name]
	if member == nil {
		http.NotFound(w, r)
		return
	}
	m, service := member.membership, s.client.Service(name)
	if r.URL.Query().Has(joinapi.Joined) {
		m.confirmed.set()
	}
	m.setProbePaths(r.URL.Query()[joinapi.Probe])
	status := joinapi.Status{Port: int32(m.listener.Addr().(*net.TCPAddr).Port), Used: m.used.within(joinLease)}
	switch routes := service.Status(); {
	case s.unready.Load():
		status.Problem = "it is shutting down"
	case routes.Version == 0, routes.Stale, routes.Problem != nil: // the Service knows the pods better
		status.Problem = fmt.Sprint("it has no current routing configuration: ", cmp.Or(routes.Problem, errors.New("waiting for a host")))
	case (*client.Service)(service).Settings().Connection.GetMtlsRequired():
		status.Problem = "the service requires mTLS, and a joined listener does not give its callers the proxy's identity"
	default:
		if err := m.reachEndpoint(service); err != nil {
			status.Problem = "it cannot reach the application's pods: " + err.Error()
		}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(status) // the controller treats a broken response as a problem
}

// reachEndpoint detects a network policy or a residency rule that would fail every request.
func (m *membership) reachEndpoint(service *dona.Service) error {
	if m.reached.within(reachInterval) {
		return nil
	}
	trace, err := service.Explain(dona.Request{})
	if err != nil {
		return err
	} else if trace.Result.Error != "" {
		return errors.New(trace.Result.Error)
	}
	endpoints, err := service.Endpoints()
	for _, i := range rand.Perm(len(endpoints))[:min(len(endpoints), reachAttempts)] {
		var conn net.Conn
		if conn, err = net.DialTimeout("tcp", endpoints[i].Address, reachTimeout); err == nil {
			m.reached.set()
			return conn.Close()
		}
	}
	return err
}
