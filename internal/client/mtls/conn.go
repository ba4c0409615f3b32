package mtls

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// handshakeRecord is the first byte that a TLS client sends. No HTTP request starts with it.
const handshakeRecord = 0x16

// Conn is an accepted connection below TLS, which its gate can close.
type Conn struct {
	net.Conn
	gate   *Gate
	peeked []byte
	peer   *Peer // set before any call is served; nil without a client certificate

	anonymous atomic.Bool // a call without a certificate has been admitted
	mu        sync.Mutex
	closed    bool
	reminder  *time.Timer
}

// Accept waits for a connection's first byte, and reports whether it starts a TLS handshake. A
// connection that stays silent is taken for plaintext, so that the server's own timeouts apply.
// The caller has to reset the read deadline.
func (g *Gate) Accept(raw net.Conn) (conn *Conn, isTLS bool, err error) {
	if err := raw.SetReadDeadline(time.Now().Add(HandshakeTimeout)); err != nil {
		return nil, false, err
	}
	first := make([]byte, 1)
	n, err := io.ReadFull(raw, first)
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		return nil, false, err
	}
	return &Conn{Conn: raw, gate: g, peeked: first[:n]}, first[0] == handshakeRecord, nil
}

// Handshaken records the result of the TLS handshake.
func (c *Conn) Handshaken(state *tls.ConnectionState, err error) {
	if err != nil {
		c.gate.warnings.warn("a caller's TLS handshake failed", "address", hostOf(c.RemoteAddr()), "error", handshakeCause(err))
		return
	}
	c.peer = PeerOf(state)
	if c.peer == nil {
		return
	}
	c.gate.mu.Lock()
	defer c.gate.mu.Unlock()
	c.gate.conns[c] = c.peer
}

// handshakeCause omits the ports, which would make each warning a new one.
func handshakeCause(err error) string {
	var network *net.OpError
	if errors.As(err, &network) && network.Addr != nil {
		return network.Err.Error()
	}
	return err.Error()
}

// noteAnonymous records and logs a caller that has not moved to mTLS, and repeats the log line until
// the connection closes: a single stream may be all that it uses.
func (c *Conn) noteAnonymous(admittedBy *Server) {
	if !c.anonymous.CompareAndSwap(false, true) {
		return
	}
	c.mu.Lock()
	c.gate.anonymous.add(c, admittedBy)
	if c.closed {
		c.gate.anonymous.remove(c)
	}
	c.mu.Unlock()
	c.remind()
}

func (c *Conn) remind() {
	c.gate.warnings.warn("a caller is connected without mTLS", "address", hostOf(c.RemoteAddr()))
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.reminder = time.AfterFunc(warningInterval, c.remind)
	}
}

func (c *Conn) Read(p []byte) (int, error) {
	if len(c.peeked) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.peeked)
	c.peeked = c.peeked[n:]
	return n, nil
}

// CloseWrite lets net/http deliver a response to a request that it has not read to the end.
func (c *Conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// Close closes the connection.
func (c *Conn) Close() error {
	c.mu.Lock()
	c.closed = true
	if c.reminder != nil {
		c.reminder.Stop()
	}
	c.gate.anonymous.remove(c)
	c.mu.Unlock()
	c.gate.mu.Lock()
	delete(c.gate.conns, c)
	c.gate.mu.Unlock()
	return c.Conn.Close()
}

func hostOf(address net.Addr) string {
	if tcp, ok := address.(*net.TCPAddr); ok {
		return tcp.IP.String()
	}
	return fmt.Sprint(address)
}
