package tunnel

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

var (
	errSwitched = errors.New("another endpoint has become the primary")

	connected = inflight.Status{Code: "OK"}
)

// A Caller connects an application's local connections to a TCP service. Each is one call, which is
// tracked and reported as a stream of an HTTP service is. Once accepted, it stays on its endpoint.
type Caller struct {
	acceptor
	service *client.Service
	tunnels pool
}

// NewCaller returns a caller of a service.
func NewCaller(c Config, service *client.Service) *Caller {
	return &Caller{acceptor: newAcceptor(c), service: service, tunnels: pool{deadPeerTimeout: c.DeadPeerTimeout}}
}

// Serve returns when ctx has ended, and the connections after it.
func (c *Caller) Serve(ctx context.Context, l net.Listener) {
	defer c.tunnels.closeIdle()
	c.serve(ctx, l, func(ctx context.Context, conn net.Conn) {
		if err := c.call(ctx, plain{conn}); err != nil {
			c.warn("connection failed", "service", c.service.Name(), "error", err)
			plain{conn}.reset()
		}
		_ = conn.Close()
	})
}

// aborter implements inflight.Aborter.
type aborter context.CancelCauseFunc

func (a aborter) Abort(cause error) { a(cause) }

// call tries endpoints until one accepts the connection. Nothing is read from the application before that.
func (c *Caller) call(ctx context.Context, local plain) error {
	pick, err := c.pick(ctx)
	if err != nil {
		return err
	}
	attempts := newFailover(c.service)
	for {
		accepted, err := c.callEndpoint(ctx, local, &pick)
		if accepted {
			return err
		}
		var found bool
		pick, found = attempts.next(ctx, &pick, err)
		if !found {
			return err
		}
	}
}

// callEndpoint ends the pick. If the endpoint accepts the connection, it returns when that has ended.
func (c *Caller) callEndpoint(ctx context.Context, local plain, pick *client.Pick) (accepted bool, _ error) {
	defer pick.Cancel() // unless it has been reported
	e := &pick.Endpoint
	config, err := c.service.TLSFor(e)
	if err == nil && pick.IsGivenUp() {
		err = fmt.Errorf("endpoint %s was unreachable for a minute, and must register again", e.Address)
	}
	if err != nil {
		c.reportUnroutable()
		return false, err
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	call := &inflight.Call{
		Endpoint: e.ID, Variant: e.Variant, Address: e.Address, Region: e.Region, Version: pick.Version(),
		Aborter: aborter(abort), StreamMethod: true,
	}
	c.service.Calls().Begin(call)
	go c.followPrimary(ctx, e.ID, abort)
	remote, err := c.connect(ctx, e.Address, config)
	if err == nil && ctx.Err() != nil {
		remote.release(false)
		err = ctx.Err()
	}
	if err != nil {
		err = c.service.BlameOwnSVID(err)
		c.reportFailure(ctx, pick, call, err)
		return false, fmt.Errorf("endpoint %s: %w", e.Address, cmp.Or(context.Cause(ctx), mtls.Explain(err, c.service.Name())))
	}
	if !e.MTLS {
		c.service.ConfirmConnection(*e)
		go c.confirmWhileSilent(ctx, *e)
	}
	call.Responded(true)
	call.Established()
	stop := context.AfterFunc(ctx, func() {
		if errors.Is(context.Cause(ctx), errShutdown) {
			awaitDelivery(remote, c.DeliveryTimeout)
		}
		local.reset()
		remote.reset()
	})
	unwatch := remote.peer.onDeath(func() { abort(errDeadPeer) })
	complete := relay(local, remote)
	unwatch()
	remote.release(stop() && complete)
	ending := inflight.Completed // a reset is the applications' matter
	if errors.Is(context.Cause(ctx), errDeadPeer) {
		ending = inflight.Broken
	}
	result, _ := call.End(ending, connected)
	pick.Report(result)
	if complete && errors.Is(context.Cause(ctx), errShutdown) {
		return true, nil
	}
	return true, context.Cause(ctx)
}

func (c *Caller) pick(ctx context.Context) (client.Pick, error) {
	if c.service.Settings() == nil {
		if err := c.service.AwaitSnapshot(ctx); err != nil {
			return client.Pick{}, err
		}
	}
	pick, err := c.service.Pick(ctx, decide.Request{})
	if err == nil && !c.service.Settings().Connection.GetTcp() {
		// Its connections would be spread over its endpoints, which may be copies of a database.
		pick.Cancel()
		c.reportUnroutable()
		return pick, fmt.Errorf("%s is not a TCP service; run it with --tcp, or use --call %[1]s", c.service.Name())
	}
	return pick, err
}

// A remoteSide is the endpoint's side of a connection.
type remoteSide struct {
	side
	peer    *peerWatch
	release func(reusable bool) // must end its use
}

func (c *Caller) connect(ctx context.Context, address string, config *tls.Config) (remoteSide, error) {
	if config == nil {
		return c.connectPlain(ctx, address)
	}
	s, err := c.tunnels.open(ctx, address, config)
	if err != nil {
		return remoteSide{}, err
	}
	release := func(reusable bool) {
		if reusable {
			c.tunnels.put(address, s.tunnel)
		} else {
			s.close()
		}
	}
	return remoteSide{s, s.peer, release}, nil
}

func (c *Caller) connectPlain(ctx context.Context, address string) (remoteSide, error) {
	conn, err := dial(ctx, address)
	if err != nil {
		return remoteSide{}, err
	}
	peer := watchPeer(conn, c.DeadPeerTimeout)
	release := func(bool) {
		peer.stop()
		_ = conn.Close()
	}
	return remoteSide{watched{plain{conn}, peer}, peer, release}, nil
}

// reportFailure blames the endpoint unless the cause is in this process.
func (c *Caller) reportFailure(ctx context.Context, pick *client.Pick, call *inflight.Call, err error) {
	result, _ := call.End(inflight.Unreachable, inflight.Status{})
	switch {
	case ctx.Err() != nil:
	case inflight.Exhausted(err):
		c.reportUnroutable()
	default:
		pick.Report(result)
		pick.Unreachable(false) // a database refuses connections while it restarts
	}
}

func (c *Caller) reportUnroutable() { c.service.Client().Reporter().Unroutable(c.service.Name()) }

// confirmWhileSilent lasts as long as a connection. A session's outcome is reported only when it ends, so
// the hosts would otherwise drop a silent endpoint that just one other caller cannot reach.
func (c *Caller) confirmWhileSilent(ctx context.Context, e decide.Endpoint) {
	for ctx.Err() == nil {
		changed := c.service.Changed()
		var again <-chan time.Time
		if c.service.ConfirmConnection(e) {
			again = time.After(client.ConfirmEvery)
		}
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
		}
	}
}

// followPrimary aborts a connection when another endpoint takes over. Otherwise a pooled session would
// keep writing to the former primary.
func (c *Caller) followPrimary(ctx context.Context, endpoint string, abort context.CancelCauseFunc) {
	if awaitReplaced(ctx, c.service, endpoint) {
		abort(errSwitched)
	}
}
