package ingress

import (
	"bufio"
	"errors"
	"net"
	"net/http"
)

// upgradeWriter keeps the bytes that a client has sent right behind its upgrade request, which
// httputil.ReverseProxy would leave in the server's buffer.
type upgradeWriter struct{ http.ResponseWriter }

func (w upgradeWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w upgradeWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffered, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err == nil && buffered.Reader.Buffered() > 0 {
		conn = earlyDataConn{conn, buffered.Reader}
	}
	return conn, buffered, err
}

type earlyDataConn struct {
	net.Conn
	early *bufio.Reader
}

func (c earlyDataConn) Read(p []byte) (int, error) {
	if c.early.Buffered() > 0 {
		return c.early.Read(p)
	}
	return c.Conn.Read(p)
}

func (c earlyDataConn) CloseWrite() error {
	if conn, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return conn.CloseWrite()
	}
	return errors.ErrUnsupported
}
