package hop

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"time"
)

const (
	trialLead     = briefIdle             // by how much a trial's connection has been idle longer than any other
	trialRecheck  = 50 * time.Millisecond // between the checks of a trial that requests make
	relearnPeriod = 5 * time.Minute       // after an endpoint has closed a trial's connection, which a restart also does
)

// learningPool has the HTTP/1.1 connections with mTLS to an endpoint that does not advertise it, such
// as nginx. That server may close a connection without notice, as [reusePolicy] describes, but a new
// connection for each call would be too expensive. So the pool learns how long connections stay open.
//
// The connection of the first request that cannot be repeated is left idle, as a trial. While it is
// open, any connection that became idle trialLead later is safe to use. If the endpoint closes it, its
// age becomes the limit. A Keep-Alive header takes the place of the trial.
type learningPool struct {
	newPool     func(time.Duration) http.RoundTripper
	idleTimeout time.Duration
	replayable  http.RoundTripper // for the requests that can be repeated
	single      http.RoundTripper

	mu        sync.Mutex
	safe      limitedPool // for the other requests; zero = each gets a new connection
	announced bool        // the limit of safe is from a Keep-Alive header
	trial     *idleTrial  // nil unless one is running
	nextTrial time.Time
	proven    bool // a trial has outlasted idleTimeout
}

// idleTrial is a connection that is watched while it is idle.
type idleTrial struct {
	pool http.RoundTripper // has only this connection
	conn net.Conn

	idleSince, seenOpen time.Time // zero until its response has ended
}

func newLearningPool(config *tls.Config, idleTimeout time.Duration, newPool newTLSPool) *learningPool {
	h := NewHandshaker(config)
	p := &learningPool{idleTimeout: idleTimeout, newPool: func(idle time.Duration) http.RoundTripper { return newPool(h, idle) }}
	h.stalled = p.CloseIdleConnections // they block a server that takes one connection at a time
	p.replayable, p.single = p.newPool(idleTimeout), p.newPool(0)
	return p
}

func (p *learningPool) RoundTrip(req *http.Request) (*http.Response, error) {
	if isReplayable(req) {
		return p.replayable.RoundTrip(req)
	}
	pool, due := p.choose()
	if due != nil {
		req = p.traceTrial(req, due)
	}
	resp, err := pool.RoundTrip(req)
	if err != nil {
		p.noteFailure(endpointFailed(req, err), due)
		return nil, err
	}
	if limit := announcedIdle(resp.Header); limit != 0 {
		p.noteAnnouncement(limit)
	}
	return resp, nil
}

// choose returns the pool for a request that cannot be repeated, and the trial that it starts, if any.
func (p *learningPool) choose() (_ http.RoundTripper, due *idleTrial) {
	p.mu.Lock()
	defer p.mu.Unlock()
	t := p.trial
	isWatched := t != nil && !t.idleSince.IsZero()
	if isWatched && time.Since(t.seenOpen) >= trialRecheck {
		p.check(t)
	}
	isKnown := isWatched || p.proven || p.announced
	switch {
	case !isKnown && !time.Now().Before(p.nextTrial):
		p.trial = &idleTrial{pool: p.newPool(p.idleTimeout + trialValidity)}
		p.nextTrial = time.Now().Add(trialInterval) // in case its connection never becomes idle
		return p.trial.pool, p.trial
	case p.safe.RoundTripper != nil:
		return p.safe.RoundTripper, nil
	}
	return p.single, nil
}

func (p *learningPool) traceTrial(req *http.Request, t *idleTrial) *http.Request {
	return req.WithContext(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{
		GotConn:     func(info httptrace.GotConnInfo) { t.conn = info.Conn },
		PutIdleConn: func(error) { p.watch(t) },
	}))
}

// watch checks a trial at intervals, from when its connection becomes idle until the trial has ended.
func (p *learningPool) watch(t *idleTrial) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if t.idleSince.IsZero() {
		t.idleSince = time.Now()
		t.seenOpen = t.idleSince
	} else if p.trial == t {
		p.check(t)
	}
	if p.trial == t {
		time.AfterFunc(trialLead, func() { p.watch(t) })
	} else {
		go closeIdle(t.pool)
	}
}

// check applies the state of the running trial. It requires mu.
func (p *learningPool) check(t *idleTrial) {
	now := time.Now()
	isOpen := stillOpen(t.conn)
	if isOpen {
		t.seenOpen = now
	}
	age := t.seenOpen.Sub(t.idleSince)
	switch {
	case isOpen && age < trialLead:
	case isOpen:
		p.setLimit(p.idleTimeout)
		if age >= max(p.idleTimeout+trialLead, trialDuration) {
			p.trial, p.proven = nil, true
		}
	case age < trialDuration:
		p.setLimit(0)
		p.trial, p.nextTrial = nil, now.Add(trialInterval)
	default:
		p.setLimit(min(age-trialLead, p.idleTimeout))
		p.trial, p.nextTrial = nil, now.Add(relearnPeriod)
	}
}

// setLimit replaces the safe pool unless it has that idle timeout. It requires mu.
func (p *learningPool) setLimit(idleTimeout time.Duration) {
	if idleTimeout == p.safe.idleTimeout {
		return
	}
	go closeIdle(p.safe.RoundTripper) // closing a TLS connection can block
	p.safe = limitedPool{}
	if idleTimeout > 0 {
		p.safe = limitedPool{p.newPool(idleTimeout), idleTimeout}
	}
}

func (p *learningPool) noteAnnouncement(limit time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.trial, p.announced = nil, true
	p.setLimit(min(limit, p.idleTimeout))
}

// noteFailure forgets what is known if the endpoint has failed, because another server may have taken its address.
func (p *learningPool) noteFailure(byEndpoint bool, due *idleTrial) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if byEndpoint {
		p.setLimit(0)
		p.announced, p.proven = false, false
	}
	if byEndpoint || due != nil && due == p.trial {
		p.trial, p.nextTrial = nil, time.Time{}
	}
}

func (p *learningPool) CloseIdleConnections() {
	p.mu.Lock()
	safe, t := p.safe.RoundTripper, p.trial
	if t != nil && !t.idleSince.IsZero() { // keep what it has shown, and repeat it soon
		p.trial, p.nextTrial = nil, time.Now().Add(trialInterval)
		p.setLimit(min(max(t.seenOpen.Sub(t.idleSince)-trialLead, 0), p.idleTimeout))
	}
	p.mu.Unlock()
	closeIdle(p.replayable)
	closeIdle(safe)
	if t != nil {
		closeIdle(t.pool)
	}
}
