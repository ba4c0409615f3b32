package admission

import (
	"crypto/tls"
	"errors"
	"net"
	"runtime"
	"slices"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/protocol"
)

const (
	// handshakePause is the least time between two handshakes on one core.
	handshakePause = 8 * time.Millisecond
	// maxHandshakeWait is below the 5 s after which either side gives up on a connection.
	maxHandshakeWait = 3 * time.Second
	// clientPatience is how long an SDK client waits for a host that has failed it before. It then
	// avoids the host, even if the connection succeeds after all.
	clientPatience = time.Second
)

var errHandshakeBacklog = errors.New("too many clients are connecting at the same time; they will retry")

// handshakeQueue paces new connections. When another host fails, thousands of concurrent
// handshakes would otherwise make heartbeats and store calls time out, and then time out too.
type handshakeQueue chan struct{}

func newHandshakeQueue() handshakeQueue { return make(handshakeQueue, runtime.GOMAXPROCS(0)) }

// awaitTurn returns false after maxHandshakeWait.
func (q handshakeQueue) awaitTurn() bool {
	select {
	case q <- struct{}{}:
	case <-time.After(maxHandshakeWait):
		return false
	}
	time.AfterFunc(handshakePause, func() {
		runtime.Gosched() // the pause grows with the work that is waiting for a core
		<-q
	})
	return true
}

// awaitTurn also reports a backlog, if the wait was too long for the client.
func (g *connGate) awaitTurn(queue handshakeQueue) (admitted bool) {
	begin := time.Now()
	admitted = queue.awaitTurn()
	if time.Since(begin) >= clientPatience && g.opts.OnBacklog != nil {
		g.opts.OnBacklog()
	}
	return admitted
}

// pacedHandshake fails with errHandshakeBacklog if the connection does not get its turn in time.
func (g *connGate) pacedHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	isPlaintext := g.opts.Identity == nil // otherwise paceHello waits
	if isPlaintext && !g.awaitTurn(g.handshakes) {
		return nil, nil, errHandshakeBacklog
	}
	return g.TransportCredentials.ServerHandshake(raw)
}

// paceHello waits between the ClientHello and the expensive part of a TLS handshake. Callers in a
// rollout have their own queue. A client that claims so falsely can delay only those in that queue.
func (g *connGate) paceHello(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	queue := g.handshakes
	if slices.Contains(hello.SupportedProtos, protocol.RolloutALPN) {
		queue = g.rolloutHandshakes
	}
	if !g.awaitTurn(queue) {
		_ = hello.Conn.Close() // a client would take a TLS alert for a problem with its certificate
		return nil, errHandshakeBacklog
	}
	return nil, nil // keeps the server's configuration
}
