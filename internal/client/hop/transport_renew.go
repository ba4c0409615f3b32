package hop

import (
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/dodona-project/dodona/internal/client/inflight"
)

// renewer is a transport that can stop using its old connections to an endpoint; see [inflight.Returns].
type renewer interface {
	// renew keeps new requests off the connections that were opened before an address returned.
	// Requests in flight continue.
	renew(address string, returned inflight.Moment)
}

// renewConnections prepares a transport for a request to address.
func (s *Service) renewConnections(transport http.RoundTripper, address string) {
	if returned := s.Calls().Returns.Last(address); returned != 0 {
		if r, ok := transport.(renewer); ok {
			r.renew(address, returned)
		}
	}
}

func (p *reusePolicy) renew(address string, returned inflight.Moment) {
	p.mu.Lock()
	e := p.endpoints[address]
	outdated := e != nil && e.created < returned
	if outdated {
		delete(p.endpoints, address)
	}
	p.mu.Unlock()
	if outdated {
		go e.closeIdle() // closing a TLS connection can block
	}
}

// suppliedTransport is an application's transport, which can close only all of its idle connections.
type suppliedTransport struct {
	http.RoundTripper

	mu      sync.Mutex
	renewed atomic.Uint64 // a inflight.Moment
}

func supplied(transport http.RoundTripper) http.RoundTripper {
	if transport == nil {
		return nil
	}
	return &suppliedTransport{RoundTripper: transport}
}

func isSupplied(transport http.RoundTripper) bool {
	_, ok := transport.(*suppliedTransport)
	return ok
}

func (t *suppliedTransport) renew(_ string, returned inflight.Moment) {
	if inflight.Moment(t.renewed.Load()) >= returned {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if inflight.Moment(t.renewed.Load()) < returned {
		now := inflight.Now()
		t.CloseIdleConnections()
		t.renewed.Store(uint64(now))
	}
}

func (t *suppliedTransport) CloseIdleConnections() { closeIdle(t.RoundTripper) }
