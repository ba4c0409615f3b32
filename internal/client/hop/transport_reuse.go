package hop

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/client/inflight"
)

const (
	connectTimeout     = 5 * time.Second // for the dial, and again for the TLS handshake
	defaultIdleTimeout = 90 * time.Second
	continueTimeout    = time.Second // before a body is sent to an endpoint that ignores Expect

	trialDuration = time.Second      // for which a trial's connection must stay open
	trialInterval = 10 * time.Second // between the trials of one endpoint
	trialValidity = 3 * trialInterval
	briefIdle     = trialDuration / 2

	yieldDelay  = 100 * time.Millisecond // before idle connections are closed for a waiting request
	maxYielding = 4                      // with more requests waiting, the endpoint is assumed to serve them concurrently
)

var trialWait = trialDuration // tests extend it

// reusePolicy decides which HTTP/1.1 requests may use an idle connection without mTLS.
//
// A server may close a connection without notice: uWSGI after each response, others after a
// few seconds. A request that is sent at that moment is lost, and it cannot be repeated unless
// it is safe and has no body. So every other request gets a new connection, until the endpoint
// has passed a trial: it left one connection open for trialDuration. From then on these
// requests share connections that have been idle for less than briefIdle.
type reusePolicy struct {
	single      http.RoundTripper
	idleTimeout time.Duration
	newPool     func(idleTimeout time.Duration) http.RoundTripper
	shared      bool // every request goes to its endpoint's one pool

	yielders sync.Pool // of *yielder

	mu        sync.Mutex
	endpoints map[string]*endpointPools // by address
	nextSweep time.Time
}

// endpointPools are the reusable connections to one endpoint.
type endpointPools struct {
	pooled, brief http.RoundTripper
	created       inflight.Moment
	waiting       atomic.Int32 // requests without a response yet

	// Guarded by reusePolicy.mu.
	trial *reuseTrial
	used  time.Time
}

type reuseTrial struct{ next, passedUntil time.Time }

// newReusePolicy builds its pools with newPool. An idleTimeout of 0 disables reuse, in both.
func newReusePolicy(idleTimeout time.Duration, newPool func(time.Duration) http.RoundTripper) http.RoundTripper {
	if idleTimeout == 0 {
		return newPool(0)
	}
	return &reusePolicy{single: newPool(0), idleTimeout: idleTimeout, newPool: newPool, endpoints: map[string]*endpointPools{}}
}

// newHTTP2Pools gives each endpoint its own pool, which can be replaced while it has open streams.
func newHTTP2Pools(newPool func(time.Duration) http.RoundTripper) http.RoundTripper {
	return newPoolPerEndpoint(defaultIdleTimeout, newPool)
}

// newPoolPerEndpoint leaves the decisions about reuse to each endpoint's pool.
func newPoolPerEndpoint(idleTimeout time.Duration, newPool func(time.Duration) http.RoundTripper) http.RoundTripper {
	return &reusePolicy{shared: true, idleTimeout: idleTimeout, newPool: newPool, endpoints: map[string]*endpointPools{}}
}

func (p *reusePolicy) RoundTrip(req *http.Request) (resp *http.Response, err error) {
	if p.shared {
		e, _, _ := p.state(req.URL.Host, true)
		return e.pooled.RoundTrip(req)
	}
	replayable := isReplayable(req)
	e, due, passed := p.state(req.URL.Host, replayable)
	mayBeBlocked := e.waiting.Add(1) <= maxYielding
	defer e.waiting.Add(-1)
	if mayBeBlocked && !replayable {
		defer p.yield(e.pooled).stop()
	}
	if mayBeBlocked && passed && (replayable || due != nil) {
		defer p.yield(e.brief).stop()
	}
	switch {
	case replayable:
		return e.pooled.RoundTrip(req)
	case due != nil:
		resp, err = p.tryOut(req, due)
	case passed:
		resp, err = e.brief.RoundTrip(req)
	default:
		return p.single.RoundTrip(req)
	}
	if err != nil {
		p.noteFailure(req, err, e, due)
	}
	return resp, err
}

func isReplayable(req *http.Request) bool { return safeMethod(req.Method) && !reqkind.HasBody(req) }

// endpointFailed reports whether the error of a round trip is not the caller's own.
func endpointFailed(req *http.Request, err error) bool {
	body, _ := req.Body.(*upload)
	return req.Context().Err() == nil && body.failure() == nil && !invalidRequest(err)
}

// noteFailure updates an endpoint's trial. In RoundTrip, its defer would enlarge a frame that every waiting request has.
func (p *reusePolicy) noteFailure(req *http.Request, err error, e *endpointPools, due *reuseTrial) {
	byEndpoint := endpointFailed(req, err)
	p.mu.Lock()
	defer p.mu.Unlock()
	if byEndpoint {
		e.trial = &reuseTrial{} // another server may have taken the address
	} else if due != nil {
		due.next = due.next.Add(-trialInterval) // the caller failed, so the trial is still due
	}
}

// state returns an endpoint's pools, its trial if the caller must run it, and whether it has passed one.
func (p *reusePolicy) state(address string, replayable bool) (e *endpointPools, due *reuseTrial, passed bool) {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if now.After(p.nextSweep) {
		p.nextSweep = now.Add(trialValidity)
		maps.DeleteFunc(p.endpoints, func(_ string, e *endpointPools) bool { return now.Sub(e.used) > max(trialValidity, p.idleTimeout) })
	}
	if e = p.endpoints[address]; e == nil {
		e = &endpointPools{pooled: p.newPool(p.idleTimeout), trial: &reuseTrial{}}
		if !p.shared {
			e.brief = p.newPool(min(p.idleTimeout, briefIdle))
		}
		e.created = inflight.Now()
		p.endpoints[address] = e
	}
	if e.used = now; !replayable && now.After(e.trial.next) {
		due, e.trial.next = e.trial, now.Add(trialInterval)
	}
	return e, due, now.Before(e.trial.passedUntil)
}

// tryOut sends a request on a connection that nothing else will use, and later checks whether
// it is still open.
func (p *reusePolicy) tryOut(req *http.Request, t *reuseTrial) (*http.Response, error) {
	transport, wait := p.newPool(trialValidity), trialWait
	var conn net.Conn
	conclude := func() {
		defer closeIdle(transport)
		p.mu.Lock()
		defer p.mu.Unlock()
		if t.passedUntil = (time.Time{}); stillOpen(conn) {
			t.passedUntil = time.Now().Add(trialValidity)
		}
	}
	return transport.RoundTrip(req.WithContext(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{
		GotConn:     func(info httptrace.GotConnInfo) { conn = info.Conn },
		PutIdleConn: func(error) { time.AfterFunc(wait, conclude) },
	})))
}

// QuietConn is a connection that can be checked without reading from it. A transport may use one.
type QuietConn interface {
	// Quiet reports whether the connection is open and has nothing to read.
	Quiet() bool
}

// stillOpen reports whether the endpoint has left an idle connection open.
func stillOpen(conn net.Conn) bool {
	if c, ok := conn.(QuietConn); ok {
		return c.Quiet()
	}
	return conn != nil && conn.SetDeadline(time.Time{}) == nil // net/http closes it when the endpoint does
}

func (p *reusePolicy) CloseIdleConnections() {
	p.mu.Lock()
	all := maps.Clone(p.endpoints)
	p.mu.Unlock()
	for _, e := range all {
		e.closeIdle()
	}
}

func (e *endpointPools) closeIdle() {
	closeIdle(e.pooled)
	closeIdle(e.brief)
}

func closeIdle(transport http.RoundTripper) {
	if t, ok := transport.(interface{ CloseIdleConnections() }); ok {
		t.CloseIdleConnections()
	}
}

// direct returns an HTTP/1.1 transport without a proxy. An idleTimeout of 0 disables reuse.
func direct(idleTimeout time.Duration) *http.Transport {
	return &http.Transport{
		DialContext:         keepingEarlyResponses(dialEndpoint),
		MaxIdleConnsPerHost: 64, IdleConnTimeout: idleTimeout, DisableKeepAlives: idleTimeout == 0,
		ExpectContinueTimeout: continueTimeout,
	}
}

func dialEndpoint(ctx context.Context, network, address string) (net.Conn, error) {
	return (&net.Dialer{Timeout: connectTimeout}).DialContext(ctx, network, address)
}

func keepingEarlyResponses(dial DialFunc) DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if tcp, ok := conn.(*net.TCPConn); ok {
			conn = &earlyResponseConn{Conn: tcp, halfCloser: tcp}
		}
		return conn, err
	}
}

// earlyResponseConn leaves it to Read to report a connection that the endpoint has closed.
// After a failed write, net/http would discard a response that has already arrived, such as
// the rejection of an upload. Writes fail again after a second, for callers that never read.
type earlyResponseConn struct {
	net.Conn // not *net.TCPConn, whose ReadFrom would bypass Write
	halfCloser
	failed sync.Once
}

type halfCloser interface{ CloseWrite() error }

func (c *earlyResponseConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err != nil && !errors.Is(err, net.ErrClosed) && !errors.Is(err, os.ErrDeadlineExceeded) {
		c.failed.Do(func() { _ = c.SetWriteDeadline(time.Now().Add(time.Second)) }) // fails only once closed
		return len(p), nil
	}
	return n, err
}
