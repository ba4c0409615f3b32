// Package localport decides who may use a loopback port that lends out an identity: the processes of
// the application, but no other user of the machine and no page in a browser. Packages sidecar and
// testrun guard their listeners with it, and package proxy checks each request.
package localport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/internal/socket"
)

// replyTimeout limits how long a rejected HTTP client can keep its connection.
const replyTimeout = time.Second

// A Port describes a listener to [Users.Guard].
type Port struct {
	HTTP   bool   // a rejected client gets status 403 instead of a reset
	Advice string // how another user can call
	Log    *slog.Logger
}

// listener checks each connection before Accept returns it.
type listener struct {
	net.Listener
	Port
	users    *Users
	warnings *rate.Limiter

	accepted chan accepted
}

type accepted struct {
	conn net.Conn
	err  error
}

// Listen opens a TCP port for Guard. It does not use Multipath TCP, which accepts no socket filter.
func Listen(address string) (net.Listener, error) {
	var config net.ListenConfig
	config.SetMultipathTCP(false)
	return config.Listen(context.Background(), "tcp", address)
}

// Guard returns a listener that accepts only the connections of these users. It admits everyone to a
// Unix socket, because its file's permissions decide. After Close, Accept still returns the connections
// that were already established, so call it until it fails.
func (u *Users) Guard(l net.Listener, port Port) net.Listener {
	tcp, isTCP := l.(*net.TCPListener)
	if kernel, ok := l.(kernelListener); ok {
		l = &backlogListener{kernelListener: kernel}
	}
	if !isTCP || u.everyone {
		return l
	}
	if err := holdFINs(tcp); err != nil {
		port.Log.Warn("a client that closes without waiting for a response may be rejected", "address", l.Addr().String(), "error", err)
	}
	guarded := &listener{
		Listener: l, Port: port, users: u, warnings: rate.NewLimiter(1, 10),
		accepted: make(chan accepted),
	}
	go guarded.run()
	return guarded
}

// run leaves any search to the background, so that a stranger cannot delay the application.
func (l *listener) run() {
	defer close(l.accepted)
	var deciding sync.WaitGroup
	defer deciding.Wait()
	for {
		conn, err := l.Listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			l.accepted <- accepted{err: err}
			continue
		}
		owner, err := socket.PeerOwner(conn)
		_ = admitFIN(conn.(*net.TCPConn))
		deciding.Go(func() { l.decide(conn, owner, err) })
	}
}

func (l *listener) decide(conn net.Conn, owner socket.Owner, lookupErr error) {
	switch {
	case lookupErr != nil:
		l.reject(conn, fmt.Sprintf("its user is unknown: %v", lookupErr))
	case !l.users.admits(owner.UID):
		l.reject(conn, fmt.Sprintf("user %d is not root, and runs neither dona nor the application", owner.UID))
	default:
		l.accepted <- accepted{conn: conn}
	}
}

// reject ignores errors, because the client may have gone.
func (l *listener) reject(conn net.Conn, cause string) {
	defer func() { _ = conn.Close() }()
	if l.warnings.Allow() {
		l.Log.Warn("rejected a connection to a local port", "address", l.Addr().String(), "reason", cause, "advice", l.Advice)
	}
	tcp := conn.(*net.TCPConn)
	if !l.HTTP {
		_ = tcp.SetLinger(0)
		return
	}
	const response = "HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n%s"
	body := fmt.Sprintf("dona has rejected this connection, because %s; %s\n", cause, l.Advice)
	_ = conn.SetDeadline(time.Now().Add(replyTimeout))
	_, _ = conn.Read(make([]byte, 1)) // a client discards a response that precedes its request
	_, _ = fmt.Fprintf(conn, response, len(body), body)
	_ = tcp.CloseWrite()
	_, _ = io.Copy(io.Discard, conn) // closing with unread data would reset the connection
}

func (l *listener) Accept() (net.Conn, error) {
	next, open := <-l.accepted
	if !open {
		return nil, net.ErrClosed
	}
	return next.conn, next.err
}
