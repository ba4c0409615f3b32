package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/socket"
)

// acceptPause is the wait after a failed accept, such as for lack of file descriptors.
const acceptPause = 50 * time.Millisecond

// closeWait limits how long closing a connection waits for its last write.
const closeWait = time.Second

// listener admits client connections and serves each as an http1Conn. It is also the
// net.Listener from which net/http gets the connections that an http1Conn cannot serve.
type listener struct {
	net.Listener
	server   *Server
	handler  http.Handler
	tls      *tls.Config     // nil = plaintext
	running  context.Context // all connections are closed when it ends
	draining context.Context // idle connections are closed soon after it ends

	slots   chan struct{} // one element for each open connection
	silent  atomic.Int64  // connections that have not sent their first request yet
	waiting atomic.Int64  // connections that have no slot yet
	others  chan net.Conn
	closed  context.Context // ends when net/http stops accepting
	close   context.CancelFunc
}

// admit runs until the TCP listener is closed. A connection over the limit replaces an idle one
// or is closed, so that its client can fail over instead of waiting in the backlog.
func (l *listener) admit() error {
	for {
		tcp, err := l.Listener.Accept()
		var failed *net.OpError
		if errors.As(err, &failed) && failed.Temporary() {
			l.server.warn("cannot accept a connection", "error", err)
			time.Sleep(acceptPause)
			continue
		} else if err != nil {
			return err
		}
		l.silent.Add(1)
		go l.serve(tcp, l.takeSlot())
	}
}

func (l *listener) serve(tcp net.Conn, admitted bool) {
	raw, metrics := socket.Adopt(tcp), l.server.metrics
	if !admitted && !l.displace(raw) {
		l.silent.Add(-1)
		metrics.countRejected()
		_ = raw.Close()
		l.server.warn("connection rejected; raise --max-connections", "limit", cap(l.slots))
		return
	}
	metrics.addConnections(1)
	stop := context.AfterFunc(l.running, func() { _ = raw.Close() })
	client := &clientConn{Conn: raw, timeout: l.server.config.ClientTimeout}
	client.release = sync.OnceFunc(func() {
		stop()
		l.server.open.remove(client)
		<-l.slots
		metrics.addConnections(-1)
	})
	l.server.open.add(client)
	var conn net.Conn = client
	if l.tls != nil {
		conn = tls.Server(conn, l.tls)
	}
	if inbound := l.server.inbound; inbound != nil {
		if conn = inbound.accept(l.draining, client); conn == nil {
			l.silent.Add(-1)
			return
		}
	}
	if watcher, ok := raw.(pollingSocket); !ok {
		l.silent.Add(-1)
	} else if conn = serveHTTP1(l, conn, watcher); conn == nil {
		return
	}
	if plaintext, ok := conn.(*replayConn); ok && plaintext.startsHTTP2() {
		client.useHTTP2()
	}
	select {
	case l.others <- conn:
	case <-l.closed.Done():
		_ = conn.Close()
	}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.others:
		return conn, nil
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.close()
	return nil
}

// clientConn limits the time that a write may block.
type clientConn struct {
	net.Conn  // not *net.TCPConn, whose ReadFrom would bypass Write
	timeout   time.Duration
	release   func()
	origin    mtls.Origin                  // set only on the mTLS port of an application
	batch     atomic.Pointer[http2Batches] // set for HTTP/2
	congested atomic.Bool                  // a write has had to wait
	idleSince atomic.Int64                 // nanoseconds after epoch; 0 = not idle
}

type http2Batches struct {
	in  socket.ReadBatch
	out socket.WriteBatch
}

// useHTTP2 makes the connection combine small reads and writes.
func (c *clientConn) useHTTP2() {
	abort := func() { _ = c.Conn.Close() }
	c.batch.Store(&http2Batches{in: socket.ReadBatch{Source: c.Conn}, out: socket.WriteBatch{Send: c.send, Failed: abort}})
}

func (c *clientConn) Read(p []byte) (int, error) {
	if batch := c.batch.Load(); batch != nil {
		return batch.in.Read(p)
	}
	return c.Conn.Read(p)
}

func (c *clientConn) Write(p []byte) (int, error) {
	if batch := c.batch.Load(); batch != nil {
		if !c.congested.Load() {
			return batch.out.Write(p)
		}
		batch.out.Flush() // the end of a slow download must be sent before net/http closes the connection
	}
	return c.send(p)
}

func (c *clientConn) send(p []byte) (int, error) {
	written := 0
	if conn, ok := c.Conn.(interface{ TryWrite([]byte) (int, error) }); ok { // saves reading the clock
		var err error
		if written, err = conn.TryWrite(p); err != nil || written == len(p) {
			return written, err
		}
		c.congested.Store(true)
	}
	_ = c.SetWriteDeadline(time.Now().Add(c.timeout))
	n, err := c.Conn.Write(p[written:])
	return written + n, err
}

func (c *clientConn) CloseWrite() error { return closeWrite(c.Conn) }

func (c *clientConn) Close() error {
	if batch := c.batch.Load(); batch != nil {
		// The last frames are still sent, unless the client has stopped reading.
		defer time.AfterFunc(closeWait, func() { _ = c.Conn.Close() }).Stop()
		batch.out.Flush()
	}
	c.release()
	return c.Conn.Close()
}

func closeWrite(conn net.Conn) error { return conn.(interface{ CloseWrite() error }).CloseWrite() }
