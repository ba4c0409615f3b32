package plugintest

import (
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"time"
)

// httpOnly is a listener whose connections end early if the client does not use HTTP. Otherwise a
// database driver and the HTTP server would wait for each other in each of thousands of calls.
type httpOnly struct {
	net.Listener
	sawText   atomic.Bool // a client began with what may be HTTP
	sawSilent atomic.Bool // a client waited for a greeting, as with MySQL or SMTP
}

func (l *httpOnly) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &sniffedConn{Conn: conn, listener: l}, nil
}

// firstByteWait is how long a new connection may be silent. 0 leaves the HTTP server's limit.
func (l *httpOnly) firstByteWait() time.Duration {
	switch {
	case l.sawText.Load():
		return 0
	case l.sawSilent.Load():
		return 5 * time.Millisecond
	}
	return 500 * time.Millisecond
}

type sniffedConn struct {
	net.Conn
	listener *httpOnly
	sniffed  bool
	rejected bool
}

// Read returns EOF for another protocol, so that the server closes the connection without a
// response. A binary protocol's client would read "HTTP/" as the length of a huge message.
func (c *sniffedConn) Read(p []byte) (int, error) {
	if c.rejected {
		return 0, io.EOF
	}
	if c.sniffed {
		return c.Conn.Read(p)
	}
	c.sniffed = true
	if wait := c.listener.firstByteWait(); wait > 0 {
		_ = c.SetReadDeadline(time.Now().Add(wait))
		defer func() { _ = c.SetReadDeadline(time.Now().Add(headerWait)) }()
	}
	n, err := c.Conn.Read(p)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		c.listener.sawSilent.Store(true)
	case n == 0:
		return 0, err
	case p[0] >= ' ' && p[0] <= '~':
		c.listener.sawText.Store(true)
		return n, err
	}
	c.rejected = true
	return 0, io.EOF
}
