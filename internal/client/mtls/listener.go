package mtls

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"time"
)

// Listener returns a listener for net/http that yields a *tls.Conn for each connection that starts
// with a TLS handshake, and a *Conn for any other. It changes settings as [Gate.Secure] does.
// protocols is called once, by the first Accept.
func (g *Gate) Listener(inner net.Listener, settings *tls.Config, protocols func() []string) net.Listener {
	l := &listener{Listener: inner, gate: g, config: g.Secure(settings), protocols: protocols, results: make(chan accepted)}
	l.open, l.close = context.WithCancel(context.Background())
	return l
}

// listener prepares connections concurrently, so that a slow client delays no other.
type listener struct {
	net.Listener
	gate      *Gate
	config    *tls.Config
	protocols func() []string

	start   sync.Once
	results chan accepted
	open    context.Context
	close   context.CancelFunc
}

type accepted struct {
	conn net.Conn
	err  error
}

func (l *listener) Accept() (net.Conn, error) {
	l.start.Do(func() {
		l.config.NextProtos = l.protocols()
		go l.acceptAll(l.config)
	})
	select {
	case result := <-l.results:
		return result.conn, result.err
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.close()
	return l.Listener.Close()
}

// acceptAll leaves errors to the server, which waits before it retries, or closes the listener.
func (l *listener) acceptAll(config *tls.Config) {
	for l.open.Err() == nil {
		raw, err := l.Listener.Accept()
		if err != nil {
			l.deliver(accepted{err: err})
			continue
		}
		go func() {
			conn, err := l.gate.Handshake(l.open, raw, config)
			if err != nil {
				_ = raw.Close()
			} else if !l.deliver(accepted{conn: conn}) {
				_ = conn.Close()
			}
		}()
	}
}

func (l *listener) deliver(result accepted) bool {
	select {
	case l.results <- result:
		return true
	case <-l.open.Done():
		return false
	}
}

// Handshake returns a *tls.Conn if a connection starts with a TLS handshake, and otherwise a *Conn.
// config must come from [Gate.Secure]. After an error, the caller has to close raw.
func (g *Gate) Handshake(ctx context.Context, raw net.Conn, config *tls.Config) (net.Conn, error) {
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer stop()
	conn, isTLS, err := g.Accept(raw)
	if err != nil {
		return nil, err
	}
	if err := raw.SetReadDeadline(time.Time{}); err != nil || !isTLS {
		return conn, err
	}
	ctx, cancel := context.WithTimeout(ctx, HandshakeTimeout)
	defer cancel()
	secure := tls.Server(conn, config)
	err = secure.HandshakeContext(ctx)
	state := secure.ConnectionState()
	conn.Handshaken(&state, err)
	return secure, err
}

// OriginOf identifies the caller on a connection from [Gate.Handshake]. Any other connection is anonymous.
func OriginOf(conn net.Conn) Origin {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	origin := Origin{Address: conn.RemoteAddr()}
	if accepted, ok := conn.(*Conn); ok {
		origin.Peer = accepted.peer
		origin.Conn = accepted
	}
	return origin
}
