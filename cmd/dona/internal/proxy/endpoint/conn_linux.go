package endpoint

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/socket"
)

const connectTimeout = 5 * time.Second

// conn is a connection to an endpoint.
type conn struct {
	*socket.Conn
	stream    stream     // the socket, or TLS over it
	tls       *tlsStream // nil for plaintext
	address   string
	abort     func()        // closes it; stored so that a request does not allocate it
	idleSince time.Duration // since epoch
}

type stream interface {
	io.ReadWriter
	CloseWrite() error
}

var _ hop.QuietConn = (*conn)(nil)

// dial connects with TLS, unless t has no handshaker.
func (t *transport) dial(ctx context.Context, address string) (*conn, error) {
	dial := t.dialer
	if dial == nil {
		dial = (&net.Dialer{Timeout: connectTimeout}).DialContext
	}
	tcp, err := dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	adopted, ok := socket.Adopt(tcp).(*socket.Conn)
	if !ok {
		_ = tcp.Close()
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: fmt.Errorf("cannot register the socket; check the open file limit: %w", syscall.EMFILE)}
	}
	c := &conn{Conn: adopted, stream: adopted, address: address, abort: func() { _ = adopted.Close() }}
	adopted.OnHangup(t.sweepSoon)
	if t.handshaker == nil {
		return c, nil
	}
	c.tls = &tlsStream{socket: tlsSocket{Conn: adopted}}
	if c.tls.Conn, err = t.handshaker.Secure(ctx, &c.tls.socket); err != nil {
		return nil, err
	}
	c.stream = c.tls.Conn
	return c, nil
}

// Quiet asks the kernel whether an idle connection is open and has no data to read.
func (c *conn) Quiet() bool { return c.usable(true) }

// usable is Quiet. Unless sure is set, it makes no system call for a socket that has had no event, and
// so misses what is just arriving.
func (c *conn) usable(sure bool) bool {
	if c.tls != nil {
		return c.tls.quiet(sure)
	}
	return !sure && c.Drained() || c.Conn.Quiet()
}

// closeIdle closes a connection that no request is using.
func (c *conn) closeIdle() {
	if c.tls != nil {
		c.tls.notifyClose()
	}
	c.abort()
}

// tlsStream is TLS that can be checked without waiting, while its connection is idle.
type tlsStream struct {
	*tls.Conn
	socket tlsSocket

	idle    sync.Mutex // the pool and a trial may check it concurrently
	scratch [1]byte
}

// quiet lets TLS process what has arrived. The socket alone cannot tell: a session ticket or a key
// update leaves the connection usable, and TLS may have read a closing alert with the last response.
func (s *tlsStream) quiet(sure bool) bool {
	s.idle.Lock()
	defer s.idle.Unlock()
	s.socket.polling, s.socket.sure = true, sure
	n, err := s.Read(s.scratch[:])
	s.socket.polling = false
	return n == 0 && errors.Is(err, os.ErrDeadlineExceeded)
}

// notifyClose sends the alert without which OpenSSL reports a truncated connection.
func (s *tlsStream) notifyClose() {
	s.idle.Lock()
	defer s.idle.Unlock()
	s.socket.polling = true
	_ = s.CloseWrite() // the connection is closed either way
}

// tlsSocket is the socket below TLS.
type tlsSocket struct {
	*socket.Conn
	polling bool // an operation that would wait fails with a timeout, after which TLS can read again
	sure    bool // as in conn.usable
}

func (s *tlsSocket) Read(p []byte) (int, error) {
	if !s.polling {
		return s.Conn.Read(p)
	}
	if !s.sure && s.Drained() {
		return 0, os.ErrDeadlineExceeded
	}
	n, err := s.TryRead(p)
	if n == 0 && err == nil {
		return 0, os.ErrDeadlineExceeded
	}
	return n, err
}

func (s *tlsSocket) Write(p []byte) (int, error) {
	if !s.polling {
		return s.Conn.Write(p)
	}
	n, err := s.TryWrite(p)
	if n < len(p) && err == nil {
		return n, io.ErrShortWrite
	}
	return n, err
}

// SetWriteDeadline ignores the 5 s that TLS allows for a half-close. An endpoint may take longer to read
// what was sent before it.
func (*tlsSocket) SetWriteDeadline(time.Time) error { return nil }
