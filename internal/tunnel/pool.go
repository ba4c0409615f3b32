package tunnel

import (
	"context"
	"crypto/tls"
	"errors"
	"slices"
	"sync"
	"time"
)

const maxIdle = 64 // for all endpoints of the service

// pool opens the streams of one caller, and keeps its idle tunnels.
type pool struct {
	deadPeerTimeout time.Duration

	mu   sync.Mutex
	idle []*idleTunnel // the latest is last
}

type idleTunnel struct {
	tunnel
	address string
	expiry  *time.Timer
}

// open returns a stream that the server has accepted. No data has been sent until then, so it is safe
// to try again if an idle tunnel turns out to be broken. It modifies config.
func (p *pool) open(ctx context.Context, address string, config *tls.Config) (*stream, error) {
	if t, found := p.take(address); found {
		s, err := t.open(ctx)
		if _, refused := errors.AsType[refusal](err); err == nil || refused {
			return s, err
		}
		p.closeWhere(func(t *idleTunnel) bool { return t.address == address })
	}
	raw, err := dial(ctx, address)
	if err != nil {
		return nil, err
	}
	config.NextProtos = []string{protocolName}
	records := newRecordSocket(raw)
	secure := tls.Client(records, config)
	handshake, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if err := secure.HandshakeContext(handshake); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return tunnel{secure: secure, records: records, socket: raw, peer: watchPeer(raw, p.deadPeerTimeout)}.open(ctx)
}

// open closes the tunnel if it fails.
func (t tunnel) open(ctx context.Context) (*stream, error) {
	defer context.AfterFunc(ctx, t.close)()
	s := &stream{tunnel: t}
	_ = s.send(frameOpen, "") // the read fails too, with a TLS alert if there is one
	if err := s.expect(frameAccept, connectTimeout); err != nil {
		t.close()
		return nil, err
	}
	return s, nil
}

// take returns the latest idle tunnel to an address.
func (p *pool) take(address string) (_ tunnel, found bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, t := range slices.Backward(p.idle) {
		if t.address == address {
			p.idle = slices.Delete(p.idle, i, i+1)
			t.expiry.Stop()
			return t.tunnel, true
		}
	}
	return tunnel{}, false
}

// put closes the oldest tunnel if the pool is full, which may lead to an endpoint that has left.
func (p *pool) put(address string, t tunnel) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == maxIdle {
		p.idle[0].discard()
		p.idle = slices.Delete(p.idle, 0, 1)
	}
	idle := &idleTunnel{tunnel: t, address: address}
	idle.expiry = time.AfterFunc(callerIdle, func() {
		p.closeWhere(func(other *idleTunnel) bool { return other == idle })
	})
	p.idle = append(p.idle, idle)
}

func (p *pool) closeIdle() { p.closeWhere(func(*idleTunnel) bool { return true }) }

func (p *pool) closeWhere(selected func(*idleTunnel) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = slices.DeleteFunc(p.idle, func(t *idleTunnel) bool {
		if !selected(t) {
			return false
		}
		t.discard()
		return true
	})
}

func (t *idleTunnel) discard() {
	t.expiry.Stop()
	t.close()
}
