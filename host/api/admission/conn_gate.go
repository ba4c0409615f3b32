package admission

import (
	"context"
	"crypto/x509"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"golang.org/x/time/rate"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/host/api/authz"
)

// closeDelay lets a peer receive the reason before its connection is closed.
const closeDelay = time.Second

// connGate is the gRPC server's transport credentials. It authenticates and counts
// connections, and closes those whose certificate is no longer valid.
type connGate struct {
	credentials.TransportCredentials // TLS or plaintext

	opts     Options
	metrics  *metrics
	warnings rate.Sometimes

	handshakes        handshakeQueue
	rolloutHandshakes handshakeQueue // of the clients whose reports decide a rollout

	mu        sync.Mutex
	total     int
	peers     map[peerKey]*peerCounts
	certified map[*peerConn]struct{} // open connections with a certificate
}

// peerKey identifies a peer for the per-peer limits.
type peerKey struct{ actor, address string }

type peerCounts struct{ connections, calls int }

func newConnGate(o Options, m *metrics) *connGate {
	g := &connGate{TransportCredentials: insecure.NewCredentials(), opts: o, metrics: m, handshakes: newHandshakeQueue(), warnings: rate.Sometimes{Interval: 10 * time.Second},
		peers: map[peerKey]*peerCounts{}, certified: map[*peerConn]struct{}{}}
	g.rolloutHandshakes = newHandshakeQueue()
	if o.Revocations != nil {
		o.Revocations.OnChange(g.closeRevoked)
	}
	if o.Identity != nil {
		config := serverTLS(o.Identity, g.accept)
		config.GetConfigForClient = g.paceHello
		g.TransportCredentials = credentials.NewTLS(config)
	}
	return g
}

var (
	errFull     = errors.New("the host's connection limit is reached; see grpc.max_connections")
	errPeerFull = errors.New("the connection limit for this identity and address is reached; see grpc.max_connections_per_peer")
)

// ServerHandshake applies the total limit before the handshake, and the per-peer limit after it.
func (g *connGate) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if !g.acquireConn() {
		g.warnings.Do(func() { g.opts.Logger.Warn("rejected a connection", "error", errFull) })
		return nil, nil, g.reject("full", errFull)
	}
	conn, info, err := g.pacedHandshake(raw)
	if errors.Is(err, errHandshakeBacklog) {
		g.releaseConn()
		g.warnings.Do(func() { g.opts.Logger.Warn("rejected a connection", "error", errHandshakeBacklog) })
		return nil, nil, g.reject("full", errHandshakeBacklog)
	}
	if err != nil {
		g.releaseConn()
		return nil, nil, g.reject("handshake", err)
	}
	p := &peerConn{AuthInfo: info, gate: g, key: peerKey{authz.DevActor, hostOf(raw.RemoteAddr())}}
	if tlsInfo, secure := info.(credentials.TLSInfo); secure {
		if err := p.setIdentity(tlsInfo.State.PeerCertificates); err != nil { // verified by the handshake
			g.releaseConn()
			return nil, nil, g.reject("handshake", err)
		}
	}
	if !g.acquirePeerConn(p.key) {
		g.releaseConn()
		g.warnings.Do(func() {
			g.opts.Logger.Warn("rejected a connection", "identity", p.key.actor, "address", p.key.address, "error", errPeerFull)
		})
		return nil, nil, g.reject("peer_full", errPeerFull)
	}
	p.conn = &countedConn{Conn: conn, peer: p}
	p.watchCertificate()
	return p.conn, p, nil
}

// Clone is required by the interface; gRPC does not clone server credentials.
func (g *connGate) Clone() credentials.TransportCredentials { return g }

func (g *connGate) reject(reason string, err error) error {
	g.metrics.rejected.WithLabelValues(reason).Inc()
	return err
}

func (g *connGate) acquireConn() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.opts.Caps.Connections > 0 && g.total >= g.opts.Caps.Connections {
		return false
	}
	g.total++
	g.metrics.connections.Inc()
	return true
}

func (g *connGate) releaseConn() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.total--
	g.metrics.connections.Dec()
}

func (g *connGate) acquirePeerConn(key peerKey) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.counts(key)
	if g.opts.Caps.ConnectionsPerPeer > 0 && s.connections >= g.opts.Caps.ConnectionsPerPeer {
		return false
	}
	s.connections++
	return true
}

// acquireCall counts a call, or returns false if the peer is at its limit.
func (g *connGate) acquireCall(key peerKey) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.counts(key)
	if g.opts.Caps.StreamsPerPeer > 0 && s.calls >= g.opts.Caps.StreamsPerPeer {
		return false
	}
	s.calls++
	return true
}

// counts creates a peer's entry if required. An HTTP caller has calls but no counted
// connection, and so does a peer whose connection has just closed. The caller holds mu.
func (g *connGate) counts(key peerKey) *peerCounts {
	if g.peers[key] == nil {
		g.peers[key] = &peerCounts{}
	}
	return g.peers[key]
}

// release undoes acquirePeerConn and acquireCall.
func (g *connGate) release(key peerKey, connections, calls int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.peers[key]
	s.connections -= connections
	s.calls -= calls
	if *s == (peerCounts{}) {
		delete(g.peers, key)
	}
}

func hostOf(a net.Addr) string {
	if h, _, err := net.SplitHostPort(a.String()); err == nil {
		return h
	}
	return a.String()
}

// peerConn is the authenticated peer of one connection. Calls get it as their AuthInfo.
type peerConn struct {
	credentials.AuthInfo
	gate   *connGate
	key    peerKey
	caller *authz.Caller // nil without TLS, where the guard uses the anonymous caller
	certs  []*x509.Certificate
	conn   *countedConn

	invalidated context.Context // cancelled with the status to return when the peer may no longer call
	invalidate  context.CancelCauseFunc
	timer       *time.Timer // runs the next recheck, or closes the connection; nil without a certificate
	mu          sync.Mutex  // held during a recheck, so that none starts after the connection is closed
	closed      bool
}

// setIdentity reads the identity from a certificate that the handshake has verified.
func (p *peerConn) setIdentity(certs []*x509.Certificate) error {
	if len(certs) == 0 {
		return errors.New("the peer sent no certificate")
	}
	peer, err := x509svid.IDFromCert(certs[0])
	if err != nil {
		return err
	}
	c, err := authz.Resolve(peer, p.gate.opts.TrustDomain, p.gate.opts.Roles)
	if err != nil {
		return err
	}
	c.Leaf = certs[0]
	p.certs, p.caller, p.key.actor = certs, c, peer.String()
	return nil
}

func (p *peerConn) watchCertificate() {
	p.invalidated, p.invalidate = context.WithCancelCause(context.Background())
	if p.certs == nil {
		return
	}
	if inspect := p.gate.opts.OnCertificate; inspect != nil {
		inspect(p.certs[0])
	}
	p.mu.Lock()
	p.timer = time.AfterFunc(p.nextCheck(time.Now()), p.recheck)
	p.mu.Unlock()
	p.gate.mu.Lock()
	p.gate.certified[p] = struct{}{}
	p.gate.mu.Unlock()
	p.closeIfRevoked() // after the handshake, so that the peer's first call learns the reason
}

// nextCheck returns the time until the certificate must be verified again.
func (p *peerConn) nextCheck(now time.Time) time.Duration {
	return min(p.gate.opts.Reauthorise, p.certs[0].NotAfter.Sub(now))
}

// recheck verifies the certificate again. If that fails, it cancels the peer's streams and
// then closes the connection, so that the peer reconnects with a new certificate.
func (p *peerConn) recheck() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || p.invalidated.Err() != nil {
		return
	}
	now := time.Now()
	if _, err := p.gate.verify(p.certs, now); err != nil {
		p.invalidate(err)
		p.timer.Stop()
		p.timer = time.AfterFunc(closeDelay, func() { _ = p.conn.Close() })
		return
	}
	p.timer.Reset(max(p.nextCheck(now), time.Millisecond))
}

// checkValid returns nil while the peer may make calls.
func (p *peerConn) checkValid(now time.Time) error {
	if p.certs != nil && !now.Before(p.certs[0].NotAfter) { // timers do not fire when the clock is set forward
		return ErrExpired
	}
	if p.certs != nil && p.gate.revoked(p.key.actor, p.certs[0]) {
		return ErrRevoked
	}
	return context.Cause(p.invalidated)
}

// countedConn counts against the connection limits until it is closed.
type countedConn struct {
	net.Conn
	peer *peerConn
	once sync.Once

	closedByPeer atomic.Bool
	lastReadMS   atomic.Int64
}

func (c *countedConn) Close() error {
	c.once.Do(c.peer.release)
	return c.Conn.Close()
}

// Write stops counting the connection after an error, because gRPC does not close a
// connection that fails before its transport is set up.
func (c *countedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if err != nil {
		c.once.Do(c.peer.release)
	}
	return n, err
}

func (p *peerConn) release() {
	p.mu.Lock()
	p.closed = true
	if p.timer != nil {
		p.timer.Stop()
	}
	p.mu.Unlock()
	p.invalidate(context.Canceled)
	p.gate.mu.Lock()
	delete(p.gate.certified, p)
	p.gate.mu.Unlock()
	p.gate.release(p.key, 1, 0)
	p.gate.releaseConn()
}

// closeRevoked closes the gRPC streams and connections of revoked certificates.
func (g *connGate) closeRevoked() {
	g.mu.Lock()
	open := slices.Collect(maps.Keys(g.certified))
	g.mu.Unlock()
	for _, p := range open {
		p.closeIfRevoked()
	}
}

func (p *peerConn) closeIfRevoked() {
	if p.gate.revoked(p.key.actor, p.certs[0]) {
		p.recheck()
	}
}
