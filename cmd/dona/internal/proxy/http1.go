package proxy

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/client/mtls"
)

// pollingSocket is a socket.Conn on Linux. It reports a departed peer without being read.
type pollingSocket interface {
	io.Reader
	SetReadTimeout(time.Duration)
	OnHangup(func())
	HungUp() bool
}

// http1Conn serves ordinary HTTP/1.1 requests on one goroutine, with the same request,
// context and response writer for all of them. When a connection uses anything else, such
// as HTTP/2, an upgrade or invalid syntax, net/http takes it over with its unread bytes.
type http1Conn struct {
	listener *listener
	conn     net.Conn // with TLS, if it is on
	socket   pollingSocket
	client   *clientConn
	ctx      connContext

	reader    wire.Reader
	inbound   wire.Inbound
	request   *http.Request
	response  http1Response
	started   bool        // the first request has arrived
	received  atomic.Bool // a request is being served and its body has been read
	halfClose *halfClose

	mu   sync.Mutex
	idle bool // between requests
}

func newHTTP1Conn(l *listener, conn net.Conn, socket pollingSocket) *http1Conn {
	c := &http1Conn{listener: l, conn: conn, socket: socket, client: clientOf(conn)}
	c.ctx.Context, c.ctx.cancel = context.WithCancel(l.server.connContext(context.WithoutCancel(l.running), conn))
	c.request = (&http.Request{Header: http.Header{}, RemoteAddr: conn.RemoteAddr().String()}).WithContext(&c.ctx)
	c.response = http1Response{conn: conn, request: c.request, header: http.Header{}}
	c.response.writer.Reset(conn)
	// dona closes a connection with mTLS only to cancel its request.
	if _, isTLS := conn.(*tls.Conn); l.server.besideApplication && !isTLS {
		c.halfClose = new(halfClose)
	}
	return c
}

// serveHTTP1 closes conn, or returns it for net/http to serve.
func serveHTTP1(l *listener, conn net.Conn, socket pollingSocket) (other net.Conn) {
	c := newHTTP1Conn(l, conn, socket)
	defer c.ctx.cancel()
	defer c.halfClose.stop()
	defer context.AfterFunc(l.draining, c.drain)()
	socket.OnHangup(c.checkClient)
	if other = c.serve(); other == nil {
		_ = conn.Close()
	}
	_ = conn.SetReadDeadline(time.Time{})
	return other
}

// serve returns the connection for net/http, or nil.
func (c *http1Conn) serve() net.Conn {
	defer c.markStarted()
	timeout := c.listener.server.headerTimeout()
	c.socket.SetReadTimeout(timeout)
	c.reader.Reset(c.socket)
	if peeked, ok := c.conn.(*mtls.Conn); ok {
		c.reader.Reset(peeked)
	}
	if secure, ok := c.conn.(*tls.Conn); ok {
		// net/http logs a failed handshake, and responds to plaintext HTTP.
		if secure.Handshake() != nil {
			return secure
		}
		if secure.ConnectionState().NegotiatedProtocol == "h2" {
			c.client.useHTTP2()
			return secure
		}
		c.reader.Reset(secure)
		c.request.TLS = new(secure.ConnectionState())
		c.socket.SetReadTimeout(timeout)
	}
	for {
		if ordinary, err := c.reader.ReadInbound(&c.inbound, c.request); err != nil {
			return nil
		} else if !ordinary {
			return c.replay()
		}
		c.markStarted()
		if !c.serveRequest() {
			return nil
		}
		c.setIdle(true, idleTimeout)
		if c.reader.Await() != nil {
			return nil
		}
		c.setIdle(false, timeout)
	}
}

func (c *http1Conn) markStarted() {
	if !c.started {
		c.started = true
		c.listener.silent.Add(-1)
	}
}

// setIdle sets the state between two requests and the time allowed for leaving it.
func (c *http1Conn) setIdle(idle bool, timeout time.Duration) {
	c.client.markIdle(idle)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.idle = idle; idle && c.listener.draining.Err() != nil {
		timeout = shutdownGrace
	}
	c.socket.SetReadTimeout(timeout)
}

// drain gives an idle connection a short time for a request that is already on its way.
func (c *http1Conn) drain() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.idle {
		c.socket.SetReadTimeout(shutdownGrace)
	}
}

// checkClient cancels the request if the client has left. During an upload, reading the
// body detects that instead.
func (c *http1Conn) checkClient() {
	if !c.socket.HungUp() {
		return
	}
	hasLeft := c.received.Load() && !c.halfClose.recognize(c.ctx.abort)
	if hasLeft || c.listener.running.Err() != nil {
		c.ctx.abort()
	}
}

// serveRequest reports whether the connection can be used for another request.
func (c *http1Conn) serveRequest() (reusable bool) {
	r, w := c.request, &c.response
	defer func() {
		if p := recover(); p != nil && p != http.ErrAbortHandler { //nolint:errorlint // as net/http compares it
			c.listener.server.warn("panic in a request", "error", p, "stack", string(debug.Stack()))
		}
	}()
	var body *http1Body
	switch {
	case r.ContentLength == 0:
		r.Body = http.NoBody
		c.markReceived()
	case c.hasArrived(r.ContentLength):
		r.Body = hop.NewArrivedBody(bytes.Clone(c.reader.Buffered()[:r.ContentLength]))
		c.reader.Discard(int(r.ContentLength))
		c.markReceived()
	default:
		body = &http1Body{conn: c}
		body.content.Reset(&c.reader, r.ContentLength)
		r.Body = body
	}
	c.listener.handler.ServeHTTP(w, r)
	reusable = w.finish()
	if !c.received.Swap(false) {
		body.discard()
		return false
	}
	clear(r.Header)
	r.Body = nil
	return reusable
}

// hasArrived reports whether a whole body is in the read buffer, and within every limit.
func (c *http1Conn) hasArrived(length int64) bool {
	config := &c.listener.server.config
	buffered := int64(len(c.reader.Buffered()))
	return length > 0 && length <= min(buffered, cmp.Or(config.MaxBodyBytes, buffered), cmp.Or(config.BufferBytes, buffered))
}

// markReceived frees the read buffer, unless it holds the next request, and starts to
// watch the client.
func (c *http1Conn) markReceived() {
	if len(c.reader.Buffered()) == 0 {
		c.reader.Release()
	}
	c.halfClose.noteRequest()
	c.received.Store(true)
	c.checkClient()
}

// replay returns the connection with its buffered bytes still to be read.
func (c *http1Conn) replay() net.Conn {
	conn := &replayConn{Conn: c.conn, reader: &c.reader}
	if c.request.TLS != nil {
		return replayTLSConn{conn}
	}
	return conn
}

type replayConn struct {
	net.Conn
	reader *wire.Reader
}

func (c *replayConn) Read(p []byte) (int, error) {
	if len(c.reader.Buffered()) > 0 {
		return c.reader.Read(p)
	}
	c.reader.Release()
	return c.Conn.Read(p)
}

func (c *replayConn) startsHTTP2() bool {
	return bytes.HasPrefix(c.reader.Buffered(), []byte("PRI * HTTP/2.0\r\n"))
}

func (c *replayConn) CloseWrite() error { return closeWrite(c.Conn) }

// replayTLSConn makes net/http set Request.TLS.
type replayTLSConn struct{ *replayConn }

func (c replayTLSConn) ConnectionState() tls.ConnectionState {
	return c.Conn.(*tls.Conn).ConnectionState()
}

// http1Body is a request body. A transport may read it on another goroutine, even after
// the handler has returned.
type http1Body struct {
	conn    *http1Conn
	mu      sync.Mutex
	content wire.Body
	err     error
}

func (b *http1Body) Read(p []byte) (n int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err != nil {
		return 0, b.err
	}
	if n, b.err = b.content.Read(p); b.err == io.EOF { //nolint:errorlint // as io.Reader specifies
		b.conn.markReceived()
	}
	return n, b.err
}

// Close does nothing, because the server discards the rest.
func (*http1Body) Close() error { return nil }

// discard reads and drops what the client sends for a short time. Closing a socket with
// unread data resets it, which can destroy the response.
func (b *http1Body) discard() {
	conn, deadline := b.conn.conn, time.Now().Add(lingerTimeout)
	_ = closeWrite(conn)
	_ = conn.SetReadDeadline(deadline)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.err = http.ErrBodyReadAfterClose
	for err := error(nil); err == nil && time.Now().Before(deadline); {
		_, err = io.CopyN(io.Discard, conn, 64<<10)
	}
}

// connContext is the context of all requests on an HTTP/1.1 connection, or of one HTTP/2 stream.
type connContext struct {
	context.Context
	cancel context.CancelFunc

	mu       sync.Mutex
	onCancel func()
}

var _ hop.CancelNotifier = (*connContext)(nil)

// OnCancel replaces the function that is called on cancellation; nil = none. Unlike
// context.AfterFunc, it does not allocate. f must not block.
func (c *connContext) OnCancel(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.onCancel = f; f != nil && c.Err() != nil {
		c.onCancel = nil
		f()
	}
}

func (c *connContext) abort() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cancel()
	if f := c.onCancel; f != nil {
		c.onCancel = nil
		f()
	}
}
