package proxy

import (
	"context"
	"net"
	"sync"
	"time"
)

// listener limits the number of open connections and the time that a write may
// block. netutil.LimitListener would hide CloseWrite, which half-close needs.
type listener struct {
	*net.TCPListener
	server  *Server
	running context.Context // all connections are closed when it ends
	slots   chan struct{}
}

func (s *Server) limit(running context.Context, l *net.TCPListener) net.Listener {
	return &listener{TCPListener: l, server: s, running: running, slots: make(chan struct{}, s.config.MaxConnections)}
}

// Accept closes connections over the limit, so that their clients can fail over
// instead of waiting in the backlog.
func (l *listener) Accept() (net.Conn, error) {
	m := l.server.metrics
	for {
		tcp, err := l.AcceptTCP()
		if err != nil {
			return nil, err
		}
		select {
		case l.slots <- struct{}{}:
		default:
			m.rejected.Inc()
			_ = tcp.Close()
			l.server.warn("connection rejected; raise --max-connections", "limit", cap(l.slots))
			continue
		}
		m.connections.Inc()
		stop := context.AfterFunc(l.running, func() { _ = tcp.Close() })
		return &clientConn{Conn: tcp, timeout: l.server.config.ClientTimeout, release: sync.OnceFunc(func() {
			stop()
			<-l.slots
			m.connections.Dec()
		})}, nil
	}
}

type clientConn struct {
	net.Conn // not *net.TCPConn, whose ReadFrom would bypass Write
	timeout  time.Duration
	release  func()
}

func (c *clientConn) Write(p []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(c.timeout))
	return c.Conn.Write(p)
}

func (c *clientConn) CloseWrite() error { return c.Conn.(*net.TCPConn).CloseWrite() }

func (c *clientConn) Close() error {
	c.release()
	return c.Conn.Close()
}
