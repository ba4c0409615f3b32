package forward

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"time"
)

// tlsBuffered is more than a tls.Conn can have read from its socket and not yet returned.
const tlsBuffered = 256 << 10

// ServeTLS is Serve for clients that connect with TLS.
func (s *Server) ServeTLS(l net.Listener, certificate func(*tls.ClientHelloInfo) (*tls.Certificate, error)) error {
	// Without h2 in this list, a browser falls back to HTTP/1.1. Some Node.js clients, such as
	// Playwright 1.55, offer only the misspelled "http 1.1".
	protocols := []string{"http/1.1", "http/1.0", "http 1.1"}
	config := &tls.Config{GetCertificate: certificate, MinVersion: tls.VersionTLS12, NextProtos: protocols}
	return s.accept(secureListener{l, config}, false)
}

type secureListener struct {
	net.Listener
	config *tls.Config
}

func (l secureListener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &secureConn{below: sniffer{Conn: raw}}
	c.Conn = tls.Server(&c.below, l.config)
	return c, nil
}

var errPlaintext = errors.New("the client did not start a TLS handshake")

// sniffer fails the first read unless it begins a TLS handshake. Package tls would wait for a
// record header, which is longer than a SOCKS5 greeting.
type sniffer struct {
	net.Conn
	first byte
	heard bool
}

func (s *sniffer) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	if n == 0 || s.heard {
		return n, err
	}
	s.first, s.heard = p[0], true
	if s.first != recordHandshake {
		return 0, errPlaintext
	}
	return n, err
}

// secureConn is a client's TLS connection.
type secureConn struct {
	*tls.Conn
	below sniffer
	ahead []byte // read by hasSent, and not yet by Read
}

func (c *secureConn) Read(p []byte) (int, error) {
	if len(c.ahead) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.ahead)
	c.ahead = c.ahead[n:]
	return n, nil
}

// Close sends no close_notify, which could block, and would make a truncated response look
// complete. CloseWrite sends it.
func (c *secureConn) Close() error { return c.below.Close() }

// hasSent reports whether a client that has hung up left so many bytes to read. The count in its
// socket is not enough, because it includes close_notify and omits what package tls has buffered.
func (c *secureConn) hasSent(need, inSocket int64) bool {
	need -= int64(len(c.ahead))
	if need-tlsBuffered > inSocket {
		return false
	}
	more, err := io.ReadAll(io.LimitReader(c.Conn, need))
	c.ahead = append(c.ahead, more...)
	return int64(len(more)) >= need || errors.Is(err, os.ErrDeadlineExceeded)
}

// handshake completes TLS, if the client uses it, and reports whether requests can follow.
func (c *client) handshake() bool {
	conn := c.conn.secure
	if conn == nil {
		return true
	}
	limit := c.s.Limits.Headers
	if c.excess {
		limit = min(limit, lingerLimit)
	}
	_ = conn.SetDeadline(time.Now().Add(limit))
	err := conn.Handshake()
	if err == nil {
		return conn.SetDeadline(noDeadline) == nil
	}
	if conn.below.heard { // a load balancer's TCP check sends nothing
		c.s.Stats.HandshakeErrors.Add(1)
		c.s.Log.Debug("TLS handshake failed", "client", c.ip, "error", err)
	}
	if errors.Is(err, errPlaintext) {
		conn.rejectPlaintext()
	}
	return false
}

func (c *secureConn) rejectPlaintext() {
	no := refusal{status: http.StatusBadRequest, token: "http_request_error", why: "this listener requires TLS; use https:// in the proxy URL"}
	message := no.append(nil, "", true, true)
	if c.below.first == socksVersion {
		message = []byte{socksVersion, methodUnacceptable}
	}
	plain := newStream(c.below.Conn, lingerLimit)
	if _, err := plain.Write(message); err == nil {
		plain.linger()
	}
}
