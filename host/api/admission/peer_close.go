package admission

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc/peer"
)

// Read notes when the peer last sent something, and when it closes the connection in order.
func (c *countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.lastReadMS.Store(time.Now().UnixMilli())
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		c.closedByPeer.Store(true)
	}
	return n, err
}

// EndedByClient reports whether the client has cancelled a stream or closed its connection, as
// it does when it exits. It is false if the host is ending the stream, or if the connection
// timed out or was reset, because the client may then still be running.
func EndedByClient(stream context.Context) bool {
	cause := context.Cause(stream)
	cancelled := errors.Is(cause, context.Canceled) || errors.Is(cause, context.DeadlineExceeded)
	p, found := peer.FromContext(stream)
	if !found {
		return cancelled
	}
	conn, found := p.AuthInfo.(*peerConn)
	if !found {
		return cancelled
	}
	conn.mu.Lock()
	defer conn.mu.Unlock()
	return conn.conn.closedByPeer.Load() || cancelled && !conn.closed
}

// SilentSince returns when a client was last heard, if its stream has ended because its connection
// timed out or was reset. A timeout is noticed up to half a minute later. It is otherwise zero.
func SilentSince(stream context.Context) time.Time {
	p, found := peer.FromContext(stream)
	if !found || !errors.Is(context.Cause(stream), context.Canceled) {
		return time.Time{}
	}
	conn, found := p.AuthInfo.(*peerConn)
	if !found || EndedByClient(stream) {
		return time.Time{}
	}
	conn.mu.Lock()
	defer conn.mu.Unlock()
	return time.UnixMilli(conn.conn.lastReadMS.Load())
}
