package dona

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"sync"
	"time"
)

const (
	connectTimeout     = 5 * time.Second // for the dial, and again for the TLS handshake
	defaultIdleTimeout = 90 * time.Second
	continueTimeout    = time.Second // before a body is sent to an endpoint that ignores Expect

	trialDuration = time.Second      // for which a trial's connection must stay open
	trialInterval = 10 * time.Second // between the trials of one endpoint
	trialValidity = 3 * trialInterval
	briefIdle     = trialDuration / 2
)

var trialWait = trialDuration // tests extend it

// reusePolicy decides which HTTP/1.1 requests may use an idle connection.
//
// A server may close a connection without notice: uWSGI after each response, others after a
// few seconds. A request that is sent at that moment is lost, and it cannot be repeated unless
// it is safe and has no body. So every other request gets a new connection, until the endpoint
// has passed a trial: it left one connection open for trialDuration. From then on these
// requests share connections that have been idle for less than briefIdle.
type reusePolicy struct {
	pooled, brief, single http.RoundTripper
	newPool               func(idleTimeout time.Duration) http.RoundTripper

	mu        sync.Mutex
	trials    map[string]*reuseTrial // by address
	nextSweep time.Time
}

type reuseTrial struct{ next, passedUntil time.Time }

// newReusePolicy builds its pools with newPool. An idleTimeout of 0 disables reuse, in both.
func newReusePolicy(idleTimeout time.Duration, newPool func(time.Duration) http.RoundTripper) http.RoundTripper {
	if idleTimeout == 0 {
		return newPool(0)
	}
	return &reusePolicy{
		pooled: newPool(idleTimeout), brief: newPool(min(idleTimeout, briefIdle)), single: newPool(0),
		newPool: newPool, trials: map[string]*reuseTrial{},
	}
}

func (p *reusePolicy) RoundTrip(req *http.Request) (resp *http.Response, err error) {
	if safeMethod(req.Method) && !hasBody(req) {
		return p.pooled.RoundTrip(req)
	}
	due, passed := p.state(req.URL.Host)
	switch {
	case due != nil:
		resp, err = p.tryOut(req, due)
	case passed:
		resp, err = p.brief.RoundTrip(req)
	default:
		return p.single.RoundTrip(req)
	}
	if err != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		if body, _ := req.Body.(*upload); req.Context().Err() == nil && body.failure() == nil && !invalidRequest(err) {
			delete(p.trials, req.URL.Host) // another server may have taken the address
		} else if due != nil {
			due.next = due.next.Add(-trialInterval) // the caller failed, so the trial is still due
		}
	}
	return resp, err
}

// state returns the endpoint's trial if the caller must run it, and whether it has passed one.
func (p *reusePolicy) state(address string) (due *reuseTrial, passed bool) {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if now.After(p.nextSweep) {
		p.nextSweep = now.Add(trialValidity)
		maps.DeleteFunc(p.trials, func(_ string, t *reuseTrial) bool { return now.Sub(t.next) > trialValidity })
	}
	t := p.trials[address]
	if t == nil {
		t = &reuseTrial{}
		p.trials[address] = t
	}
	if now.After(t.next) {
		due, t.next = t, now.Add(trialInterval)
	}
	return due, now.Before(t.passedUntil)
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

// stillOpen reports whether the endpoint has left an idle connection open.
func stillOpen(conn net.Conn) bool {
	if c, ok := conn.(interface{ Quiet() bool }); ok { // from the transport of dona proxy
		return c.Quiet()
	}
	return conn != nil && conn.SetDeadline(time.Time{}) == nil // net/http closes it when the endpoint does
}

func (p *reusePolicy) CloseIdleConnections() {
	closeIdle(p.pooled)
	closeIdle(p.brief)
}

func closeIdle(transport http.RoundTripper) {
	if t, ok := transport.(interface{ CloseIdleConnections() }); ok {
		t.CloseIdleConnections()
	}
}

// direct returns an HTTP/1.1 transport without a proxy. An idleTimeout of 0 disables reuse.
func direct(idleTimeout time.Duration) *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{Timeout: connectTimeout}).DialContext(ctx, network, address)
			if tcp, ok := conn.(*net.TCPConn); ok {
				conn = &earlyResponseConn{Conn: tcp, halfCloser: tcp}
			}
			return conn, err
		},
		MaxIdleConnsPerHost: 64, IdleConnTimeout: idleTimeout, DisableKeepAlives: idleTimeout == 0,
		ExpectContinueTimeout: continueTimeout,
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
