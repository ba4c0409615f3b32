package plugintest

import (
	"context"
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
	// firstByteWait is how long a new connection may be silent. 0 leaves the HTTP server's limit.
	firstByteWait time.Duration

	sawText      atomic.Bool  // a client began with what may be HTTP
	closedSilent atomic.Int64 // connections that sent nothing within firstByteWait
}

// firstByteWaitFor returns a short wait for a plugin that expects a greeting from the server, as
// MySQL and SMTP clients do, and otherwise 0. On a busy machine, an HTTP client's first connection
// can be silent too, so the plugin must be silent in several calls. The trial has its own process,
// because Node's fetch hangs if its first connection is closed.
func firstByteWaitFor(ctx context.Context, t Target) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, checkWait)
	defer cancel()
	t.firstByteWait = trialTimeout / 2
	r := &run{target: t}
	defer r.close()
	c, err := r.caller(ctx, r.talking)
	if err != nil {
		return 0 // the checks report it
	}
	for range 3 {
		before := c.http.closedSilent.Load()
		call, cancel := context.WithTimeout(ctx, slack)
		_ = c.call(call) // only its connections matter here
		cancel()
		if c.http.sawText.Load() || c.http.closedSilent.Load() == before {
			return 0
		}
	}
	return 5 * time.Millisecond
}

func (l *httpOnly) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &sniffedConn{Conn: conn, listener: l}, nil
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
	if wait := c.listener.firstByteWait; wait > 0 {
		_ = c.SetReadDeadline(time.Now().Add(wait))
		defer func() { _ = c.SetReadDeadline(time.Now().Add(headerWait)) }()
	}
	n, err := c.Conn.Read(p)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		c.listener.closedSilent.Add(1)
	case n == 0:
		return 0, err
	case p[0] >= ' ' && p[0] <= '~':
		c.listener.sawText.Store(true)
		return n, err
	}
	c.rejected = true
	return 0, io.EOF
}
