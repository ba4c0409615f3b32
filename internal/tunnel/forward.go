package tunnel

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/socket"
)

// forwardGrace lets the last bytes of a connection arrive, because a database logs each reset.
const forwardGrace = time.Second

// The errors of [OpenForward] that are no fault of the network.
var (
	ErrNoApplication = errors.New("the endpoint cannot connect to its application")
	ErrRefused       = errors.New("the endpoint has refused the connection")
	ErrNoLocalPort   = errors.New("cannot use a local port")
)

// A Forward is a short-lived loopback port whose connections reach one endpoint. It admits only the
// user of this process, because whoever connects gets its identity.
type Forward struct {
	address  string
	config   *tls.Config
	listener net.Listener
	unused   chan *stream
	end      context.CancelFunc // resets all connections

	mu  sync.Mutex
	err error
}

// OpenForward returns once the endpoint has connected to its application. That connection serves
// the first local one. ctx applies only to this call.
func OpenForward(ctx context.Context, address string, config *tls.Config) (*Forward, error) {
	listener, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoLocalPort, err)
	}
	f := &Forward{address: address, config: config, listener: listener, unused: make(chan *stream, 1)}
	first, err := f.open(ctx)
	if err != nil {
		_ = listener.Close()
		return nil, err
	}
	f.unused <- first
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	f.end = end
	go f.accept(life)
	return f, nil
}

// Address returns the local host:port.
func (f *Forward) Address() string { return f.listener.Addr().String() }

// Close closes the port immediately, and its connections after forwardGrace. It returns an error if
// this machine could not serve one of them.
func (f *Forward) Close() error {
	_ = f.listener.Close()
	time.AfterFunc(forwardGrace, f.end)
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

func (f *Forward) fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = fmt.Errorf("%w: %w", ErrNoLocalPort, err)
}

func (f *Forward) open(ctx context.Context) (*stream, error) {
	s, err := new(pool).open(ctx, f.address, f.config.Clone())
	if _, refused := errors.AsType[refusal](err); refused {
		return nil, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return s, err
}

// refuseWithoutApplication lets a host tell this refusal, which fails a check, from one of its identity.
func (s *stream) refuseWithoutApplication(caller string, cause error) error {
	if strings.HasPrefix(caller, "@") {
		return s.send(frameNoApplication, cause.Error())
	}
	return s.send(frameRefuse, fmt.Sprint(ErrNoApplication, ": ", cause))
}

func (f *Forward) accept(ctx context.Context) {
	defer f.endUnused(ctx)
	for {
		conn, err := f.listener.Accept()
		if err != nil {
			if !errors.Is(err, net.ErrClosed) {
				f.fail(err)
			}
			return
		}
		own, err := socket.FromOwnUser(conn)
		if err != nil {
			f.fail(err)
		}
		if !own {
			plain{conn}.reset()
			continue
		}
		go f.relay(ctx, plain{conn})
	}
}

func (f *Forward) relay(ctx context.Context, local plain) {
	defer func() { _ = local.Close() }()
	defer context.AfterFunc(ctx, local.reset)()
	remote, err := f.next(ctx)
	if err != nil {
		local.reset()
		return
	}
	defer remote.close()
	defer context.AfterFunc(ctx, remote.reset)()
	relay(local, remote)
}

func (f *Forward) next(ctx context.Context) (*stream, error) {
	select {
	case s := <-f.unused:
		return s, nil
	default:
		return f.open(ctx)
	}
}

// endUnused ends the first connection regularly, if nothing has used it.
func (f *Forward) endUnused(ctx context.Context) {
	select {
	case s := <-f.unused:
		defer s.close()
		if s.closeWrite() == nil {
			<-ctx.Done()
		}
	default:
	}
}
