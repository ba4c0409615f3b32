package hop

import (
	"crypto/tls"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// MTLSIdleTimeout is the default for connections with mTLS, whose handshake costs several times as much
// as a call. It is below the 60 or 75 s after which nginx and many load balancers close a connection.
const MTLSIdleTimeout = 55 * time.Second

// newTLSPool returns a pool that closes connections after idleTimeout, or after each response if that is 0.
type newTLSPool func(h *Handshaker, idleTimeout time.Duration) http.RoundTripper

// advertisedPool has the HTTP/1.1 connections to an endpoint that advertises mTLS. Such a server serves
// connections concurrently and announces when it closes them, so all requests share them without a trial.
type advertisedPool struct {
	newPool     func(time.Duration) http.RoundTripper
	idleTimeout time.Duration
	current     atomic.Pointer[limitedPool]
}

// limitedPool is a pool with its idle timeout.
type limitedPool struct {
	http.RoundTripper
	idleTimeout time.Duration
}

func newAdvertisedPool(config *tls.Config, idleTimeout time.Duration, newPool newTLSPool) *advertisedPool {
	h := NewHandshaker(config)
	p := &advertisedPool{idleTimeout: idleTimeout, newPool: func(idle time.Duration) http.RoundTripper { return newPool(h, idle) }}
	p.current.Store(&limitedPool{p.newPool(idleTimeout), idleTimeout})
	return p
}

func (p *advertisedPool) RoundTrip(req *http.Request) (*http.Response, error) {
	pool := p.current.Load()
	resp, err := pool.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if limit := min(announcedIdle(resp.Header), p.idleTimeout); limit != 0 && limit != pool.idleTimeout {
		p.replace(pool, limit)
	}
	return resp, nil
}

// replace changes the idle timeout. Connections in use return to the old pool, and expire there.
func (p *advertisedPool) replace(old *limitedPool, idleTimeout time.Duration) {
	if p.current.CompareAndSwap(old, &limitedPool{p.newPool(idleTimeout), idleTimeout}) {
		go closeIdle(old.RoundTripper) // closing a TLS connection can block
	}
}

func (p *advertisedPool) CloseIdleConnections() { closeIdle(p.current.Load().RoundTripper) }

// announcedIdle returns for how long a connection is safe to reuse by a response's Keep-Alive
// header, or 0. It leaves up to a second for the response and the next request to travel.
func announcedIdle(header http.Header) time.Duration {
	for _, line := range header["Keep-Alive"] {
		for parameter := range strings.SplitSeq(line, ",") {
			name, value, _ := strings.Cut(parameter, "=")
			if !strings.EqualFold(strings.TrimSpace(name), "timeout") {
				continue
			}
			if seconds, err := strconv.ParseUint(strings.TrimSpace(value), 10, 31); err == nil {
				timeout := time.Duration(seconds) * time.Second
				return max(timeout-min(timeout/2, time.Second), time.Millisecond) // a limit below 1 s is announced as 0
			}
		}
	}
	return 0
}
