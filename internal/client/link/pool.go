package link

import (
	"context"
	"errors"
	"slices"
	"sync"

	"google.golang.org/grpc"
)

// streamsPerConn leaves room for unary calls below 100 concurrent streams, a common
// limit in proxies. A host allows 250 by default.
const streamsPerConn = 96

// Pool is a connection to one host that opens more connections as streams run out.
// Unary calls always use the first one.
type Pool struct {
	*grpc.ClientConn
	address string
	options Options

	mu    sync.Mutex
	conns []*pooledConn // nil after Close
}

type pooledConn struct {
	*grpc.ClientConn
	streams int
}

// NewPool is like New, but returns a Pool.
func NewPool(address string, o Options) (*Pool, error) {
	conn, err := New(address, o)
	if err != nil {
		return nil, err
	}
	return &Pool{ClientConn: conn, address: address, options: o, conns: []*pooledConn{{ClientConn: conn}}}, nil
}

// NewStream opens a stream on the first connection that has capacity.
func (p *Pool) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (stream grpc.ClientStream, err error) {
	c, err := p.acquire()
	if err != nil {
		return nil, err
	}
	release := sync.OnceFunc(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		c.streams--
	})
	if err = Ready(ctx, c.ClientConn, false); err == nil {
		stream, err = c.NewStream(ctx, desc, method, append(slices.Clip(opts), grpc.OnFinish(func(error) { release() }))...)
	}
	if err != nil {
		release()
	}
	return stream, err
}

func (p *Pool) acquire() (*pooledConn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conns == nil {
		return nil, ErrClosed
	}
	for _, c := range p.conns {
		if c.streams < streamsPerConn {
			c.streams++
			return c, nil
		}
	}
	conn, err := New(p.address, p.options)
	if err != nil {
		return nil, err
	}
	c := &pooledConn{ClientConn: conn, streams: 1}
	p.conns = append(p.conns, c)
	return c, nil
}

// Close closes all connections.
func (p *Pool) Close() (err error) {
	p.mu.Lock()
	conns := p.conns
	p.conns = nil
	p.mu.Unlock()
	for _, c := range conns {
		err = errors.Join(err, c.Close())
	}
	return err
}
