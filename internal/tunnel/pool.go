package tunnel

import (
	"context"
	"crypto/tls"
	"errors"
	"slices"
	"sync"
	"time"
)

const maxIdle = 64

// pool opens the streams of one caller, and keeps its idle tunnels.
type pool struct {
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
		p.closeIdle()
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
	return tunnel{secure: secure, records: records, socket: raw}.open(ctx)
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

// take closes the tunnels to any other address, because a service has only one endpoint at a time.
func (p *pool) take(address string) (_ tunnel, found bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.idle) > 0 {
		last := len(p.idle) - 1
		t := p.idle[last]
		p.idle = slices.Delete(p.idle, last, last+1)
		if t.expiry.Stop() && t.address == address {
			return t.tunnel, true
		}
		t.close()
	}
	return tunnel{}, false
}

func (p *pool) put(address string, t tunnel) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == maxIdle {
		t.close()
		return
	}
	p.idle = append(p.idle, &idleTunnel{t, address, time.AfterFunc(callerIdle, t.close)})
}

func (p *pool) closeIdle() { p.take("") }
