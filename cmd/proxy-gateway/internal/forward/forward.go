// Package forward is the data path of proxy-gateway. It accepts HTTP/1.1 absolute-form and
// CONNECT requests and forwards each through an upstream proxy, or directly if its routing
// specifies that.
//
// For each request it parses the head (package wire), authenticates the client, finds the
// routing in [Routes] and checks the target against its policy. It then picks a proxy or
// queues for one (package wait), opens or reuses a connection, copies the data and releases
// the proxy. A request that may have been delivered is retried only if it is idempotent and
// fully buffered, and a tunnel only if it has carried no more than a TLS ClientHello. Package
// outlier keeps failing proxies out of rotation, and package pace slows down for a site.
//
// Each client connection has one goroutine, and a second while it sends a body. Tunnels run on
// the event loops of package socket. Every slow step has a timeout, and none calls the host or
// the store.
package forward

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/accesslog"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/outlier"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/pace"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/wait"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/socket"
	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/target"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

// Routes is where requests are led as of now: a worker's view. Its methods are called for
// each request, by many goroutines, and do not block.
type Routes interface {
	// Route returns the first routing that matches, nil when none does. ready is false
	// while there is nothing to go by, and then nothing is led anywhere.
	Route(q *worker.Request) (r *worker.Routing, ready bool)
	// Pick reserves a slot on a proxy that is not in tried and that accept, unless it is nil,
	// returns true for. Without a lease, full reports that all such proxies are at capacity.
	Pick(r *worker.Routing, q *worker.Request, tried []string, accept func(proxyID string) bool) (l Lease, full bool)
	// Proxies lists the IDs of a routing's proxies.
	Proxies(r *worker.Routing) []string
	// PickProxy reserves a place on one proxy. gone is that it cannot be used any more,
	// rather than not now.
	PickProxy(r *worker.Routing, proxyID string) (l Lease, gone bool)
	// Current reports whether a proxy is still one to use with this version of its
	// credential.
	Current(proxyID string, credentialVersion uint32) bool
}

// Lease is a place on a proxy that is held until it is released.
type Lease interface {
	ProxyID() string
	CredentialVersion() uint32
	Via() upstream.Proxy
	Reusable() bool                           // its connections may be pooled
	Unlisted() bool                           // its source has dropped it, and a replacement is being checked
	Activate()                                // what was reserved is in use
	Observe(took time.Duration, success bool) // how long the proxy took to answer
	Release()                                 // once
}

// Clients knows who may use the gateway.
type Clients interface {
	// Check takes the same time for whatever is wrong.
	Check(name, password string) bool
}

// Limits are limits of time and number. A zero takes its default.
type Limits struct {
	Headers   time.Duration // for a head to be complete, from a client: 30 s
	Response  time.Duration // for a response head: Headers
	Idle      time.Duration // without a byte, of a tunnel, a body or a client between requests: 5 min
	Total     time.Duration // of a tunnel; 0 = none
	HalfClose time.Duration // without a byte, of a tunnel of which one direction has ended: 1 min
	Resolve   time.Duration // for a name that the gateway resolves: 5 s
	Continue  time.Duration // that an upstream has to answer Expect: 100-continue, before the gateway does: 1 s

	Retries      int           // attempts after the first: 2; negative = none
	Connections  int           // of clients at once: 65,536
	Waiting      int           // requests of one routing that wait for a proxy: 1,024
	IdlePerProxy int           // connections that are kept for the next request: 64
	IdleUpstream time.Duration // for which they are kept: 55 s
}

const (
	lingerLimit = 2 * time.Second // for a client to take an answer and close, after the last one
	lingerBytes = 1 << 20         // that it may send meanwhile
)

// SetDefaults fills in the limits that are not set.
func (l *Limits) SetDefaults() {
	set := func(d *time.Duration, or time.Duration) {
		if *d <= 0 {
			*d = or
		}
	}
	number := func(n *int, or int) {
		if *n <= 0 {
			*n = or
		}
	}
	set(&l.Headers, 30*time.Second)
	set(&l.Response, l.Headers)
	l.Retries = cmp.Or(l.Retries, 2)
	set(&l.Idle, 5*time.Minute)
	set(&l.HalfClose, time.Minute)
	set(&l.Resolve, 5*time.Second)
	set(&l.Continue, time.Second)
	set(&l.IdleUpstream, 55*time.Second)
	number(&l.Connections, 1<<16)
	number(&l.Waiting, 1024)
	number(&l.IdlePerProxy, 64)
}

// Options are what a Server works with. Routes, Dialer and Log have to be set.
type Options struct {
	Routes  Routes
	Clients Clients // nil = nobody is asked
	Dialer  *upstream.Dialer
	Direct  target.Dialer // resolves names for PINNED and DIRECT, and dials DIRECT
	Limits  Limits
	Report  func(worker.Outcome) // must not block; nil = nobody wants to know
	Log     *slog.Logger

	// MarkRequests also reports the end of each request, with its bytes. A successful attempt is
	// then reported in the same outcome.
	MarkRequests bool

	Address func(proxyID string) string // for the log; may be nil

	Ejection outlier.Config
	BanScope string                 // ScopeSite or ScopeRouting; empty = ScopeSite
	Sessions bool                   // accept usernames of the form NAME-session-ID
	Access   func(*accesslog.Entry) // must not block; nil = no access log
}

// Server is the gateway's data path. Its methods are safe for concurrent use.
type Server struct {
	Options
	Stats Stats

	idle     idle
	sticky   sticky
	bans     clientBans
	served   servedTables
	outliers *outlier.Detector
	pauses   *pace.Table
	retries  *pace.Retries
	paused   *wait.Queue // requests that wait for the end of a pause
	queuesMu sync.RWMutex
	queues   map[string]*wait.Queue // by routing

	serverFirst [1 << 16]atomic.Bool // by target port: its clients wait for the server to speak

	capacityLogged sync.Once

	handoff chan *client // to a spare goroutine
	spare   atomic.Int32

	mu      sync.Mutex
	clients map[*client]struct{}
	closed  bool
	work    sync.WaitGroup
	picking sync.WaitGroup  // clients that may still need a proxy: all but tunnels
	end     context.Context // of everything
	kill    context.CancelFunc
}

// New returns a Server.
func New(o Options) *Server {
	o.Limits.SetDefaults()
	o.BanScope = cmp.Or(o.BanScope, ScopeSite)
	dialer := *o.Dialer
	dialer.DialAddr, o.Dialer = socket.Dial, &dialer
	s := &Server{Options: o, queues: map[string]*wait.Queue{}, clients: map[*client]struct{}{}, handoff: make(chan *client)}
	s.end, s.kill = context.WithCancel(context.Background())
	s.idle.init(o.Limits.IdlePerProxy, o.Limits.IdleUpstream, o.Routes.Current)
	s.bans.lists = map[sessionKey]*banList{}
	o.Ejection.BanBySite = o.BanScope == ScopeSite
	s.outliers = outlier.New(o.Ejection, o.Routes.Proxies)
	s.pauses, s.retries, s.paused = pace.NewTable(time.Now), pace.NewRetries(time.Now), wait.New(o.Limits.Waiting)
	if s.Address == nil {
		s.Address = func(string) string { return "" }
	}
	if s.Report == nil {
		s.Report = func(worker.Outcome) {}
	}
	return s
}

// Ejected counts the ejections and bans in force.
func (s *Server) Ejected() int64 { return s.outliers.Ejected() }

// EvictedBans counts the bans that were removed because their table was full.
func (s *Server) EvictedBans() int64 {
	return s.outliers.Evicted() + s.bans.evicted.Load() + s.pauses.Evicted()
}

// Serve takes connections until the listener is closed. It is fastest with a
// socket.Listener.
func (s *Server) Serve(l net.Listener) error { return s.accept(l, false) }

// ServeSOCKS is Serve for SOCKS5 clients.
func (s *Server) ServeSOCKS(l net.Listener) error { return s.accept(l, true) }

func (s *Server) accept(l net.Listener, socks bool) error {
	var pause time.Duration
	for {
		conn, err := l.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return nil
		case err != nil: // of this process or machine: it may pass
			pause = backoff.Double(pause, 5*time.Millisecond, time.Second)
			s.Log.Warn("cannot accept a connection", "error", err, "again_in", pause)
			if backoff.Sleep(s.end, pause) != nil {
				return nil //nolint:nilerr // a shutdown is not a failure
			}
			continue
		}
		pause = 0
		c := newClient(s, conn)
		c.socks = socks
		s.mu.Lock()
		c.excess = len(s.clients) >= s.Limits.Connections
		if s.closed {
			s.mu.Unlock()
			_ = conn.Close()
			return nil
		}
		s.clients[c] = struct{}{}
		s.work.Add(1)
		s.picking.Add(1)
		s.mu.Unlock()
		s.Stats.Connections.Add(1)
		s.dispatch(c)
	}
}

// survive has a bug that one connection meets end that connection and no other one.
// Deferred by the goroutines that parse what others send.
func (s *Server) survive() {
	if p := recover(); p != nil {
		s.Stats.Panics.Add(1)
		s.Log.Error("connection closed after a panic", "panic", p, "stack", string(debug.Stack()))
	}
}

func (s *Server) forget(c *client) {
	s.Stats.Connections.Add(-1)
	s.mu.Lock()
	delete(s.clients, c)
	s.mu.Unlock()
}

// Changed is called after the routes have changed: who waits is tried again, and idle
// connections to proxies or with credentials of the past are closed.
func (s *Server) Changed() {
	s.idle.retain()
	s.bans.prune()
	s.pauses.Prune()
	s.outliers.Retain(s.Routes.Current)
	s.queuesMu.RLock()
	defer s.queuesMu.RUnlock()
	for _, q := range s.queues {
		q.Wake()
	}
}

// wake has requests of a routing tried that wait.
func (s *Server) wake() {
	if s.Stats.Waiting.Load() == 0 {
		return
	}
	// A proxy may serve several routings.
	s.queuesMu.RLock()
	defer s.queuesMu.RUnlock()
	for _, q := range s.queues {
		q.Wake()
	}
}

func (s *Server) queue(routing string) *wait.Queue {
	s.queuesMu.RLock()
	q := s.queues[routing]
	s.queuesMu.RUnlock()
	if q != nil {
		return q
	}
	s.queuesMu.Lock()
	defer s.queuesMu.Unlock()
	if q = s.queues[routing]; q == nil {
		q = wait.New(s.Limits.Waiting)
		s.queues[routing] = q
	}
	return q
}

// Drain ends the server within a limit, after its listeners were closed: clients are sent
// away over its first quarter, between two requests or with their next answer, and
// tunnels that are there after half of it are cut off over the second half, so that not
// all clients come back at the same moment elsewhere. Requests have all of it.
//
// It calls release once idle proxies can be given up: when only tunnels remain, or after half
// the limit. Any earlier, requests on keep-alive connections would find no proxy.
func (s *Server) Drain(limit time.Duration, release func()) {
	s.mu.Lock()
	s.closed = true
	all := make([]*client, 0, len(s.clients))
	for c := range s.clients {
		all = append(all, c)
	}
	s.mu.Unlock()
	var timers []*time.Timer
	at := func(from, to time.Duration, do func()) {
		timers = append(timers, time.AfterFunc(from+rand.N(max(to-from, 1)), do))
	}
	for _, c := range all {
		at(0, limit/4, c.sendAway)
		at(limit/2, limit, c.closeTunnel)
	}
	release = sync.OnceFunc(release)
	timers = append(timers, time.AfterFunc(limit/2, release))
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.picking.Wait()
		release()
		s.work.Wait()
	}()
	select {
	case <-done:
	case <-time.After(limit):
	}
	for _, t := range timers {
		t.Stop()
	}
	s.Close()
	<-done
}

// Close ends everything at once and waits for it. Listeners are their owner's to
// close.
func (s *Server) Close() {
	s.kill()
	s.mu.Lock()
	s.closed = true
	for c := range s.clients {
		c.close()
	}
	s.mu.Unlock()
	s.work.Wait()
	s.idle.close()
}

// Cut ends all that runs, and the connections to proxies that are kept, and goes on serving:
// what uses routes that nobody vouches for any more has to end.
func (s *Server) Cut() {
	s.mu.Lock()
	for c := range s.clients {
		c.close()
	}
	s.mu.Unlock()
	s.idle.remove(func(place, resting) bool { return true })
}

// CutProxies is Cut for the connections that use a matching proxy.
func (s *Server) CutProxies(match func(proxyID string) bool) {
	s.mu.Lock()
	for c := range s.clients {
		c.mu.Lock()
		cut := slices.ContainsFunc(c.leased, match)
		c.mu.Unlock()
		if cut {
			c.close()
		}
	}
	s.mu.Unlock()
	s.idle.remove(func(at place, _ resting) bool { return match(at.proxyID) })
}

// Stats count what the server does. Fields are read at any time.
type Stats struct {
	Connections atomic.Int64      // of clients, now
	Tunnels     atomic.Int64      // now
	Waiting     atomic.Int64      // requests that wait for a proxy, now
	Requests    atomic.Int64      // heads that were read
	Retried     atomic.Int64      // attempts after a first one
	Replayed    atomic.Int64      // requests sent again because a pooled connection had closed
	Ejections   atomic.Int64      // including bans and extensions
	Direct      atomic.Int64      // requests that went to their target without a proxy
	Reused      atomic.Int64      // requests on an idle connection
	Panics      atomic.Int64      // bugs that ended a connection
	Led         [600]atomic.Int64 // by status: answers that came from elsewhere, tunnels as 200
	Own         [600]atomic.Int64 // by status: answers that are the gateway's own
	Up, Down    atomic.Int64      // bytes of tunnels, from clients and to them

	HandshakeErrors    atomic.Int64 // of clients, on a TLS listener
	BytesUp, BytesDown atomic.Int64 // of finished requests and tunnels, as in the access log
}
