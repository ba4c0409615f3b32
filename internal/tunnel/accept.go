package tunnel

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/internal/socket"
)

// acceptPause is the wait after a failed accept, such as for lack of file descriptors.
const acceptPause = 50 * time.Millisecond

// Config is what a [Caller] and a [Server] share.
type Config struct {
	DeadPeerTimeout time.Duration // 0 = DefaultDeadPeerTimeout
	ShutdownTimeout time.Duration // for open connections
	DeliveryTimeout time.Duration // after that, for a Caller's data that the endpoint does not have yet
	Log             *slog.Logger
}

// acceptor runs a port.
type acceptor struct {
	Config
	warnings *rate.Limiter
}

func newAcceptor(c Config) acceptor { return acceptor{c, rate.NewLimiter(1, 10)} }

// warn logs a problem that can occur for every connection, at a limited rate.
func (a acceptor) warn(message string, args ...any) {
	if a.warnings.Allow() {
		a.Log.Warn(message, args...)
	}
}

// serve handles each connection concurrently, until ctx ends. A handler's context ends ShutdownTimeout
// later, and serve then waits for it.
func (a acceptor) serve(ctx context.Context, l net.Listener, handle func(context.Context, net.Conn)) {
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	running, abort := context.WithCancelCause(context.WithoutCancel(ctx))
	defer abort(nil)
	var handlers sync.WaitGroup
	for {
		conn, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			break
		}
		if err != nil {
			a.warn("cannot accept a connection", "error", err)
			time.Sleep(acceptPause)
			continue
		}
		handlers.Go(func() { handle(running, socket.Adopt(conn)) })
	}
	defer time.AfterFunc(a.ShutdownTimeout, func() { abort(errShutdown) }).Stop()
	handlers.Wait()
}

func dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: connectTimeout}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return socket.Adopt(conn), nil
}
