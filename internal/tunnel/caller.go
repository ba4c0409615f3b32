package tunnel

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

var (
	errSwitched = errors.New("an operator has switched the service to another endpoint")

	connected = inflight.Status{Code: "OK"}
)

// A Caller connects an application's local connections to a TCP service. Each is one call, which is
// tracked and reported as a stream of an HTTP service is. It is never tried on another endpoint.
type Caller struct {
	acceptor
	service *client.Service
	tunnels pool
}

// NewCaller returns a caller of a service.
func NewCaller(c Config, service *client.Service) *Caller {
	return &Caller{acceptor: newAcceptor(c), service: service}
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

func (c *Caller) call(ctx context.Context, local plain) error {
	pick, err := c.pick(ctx)
	if err != nil {
		return err
	}
	defer pick.Cancel() // unless it has been reported
	e := &pick.Endpoint
	config, err := c.service.TLSFor(e)
	if err != nil {
		c.reportUnroutable()
		return err
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	call := &inflight.Call{
		Endpoint: e.ID, Variant: e.Variant, Address: e.Address, Region: e.Region, Version: pick.Version(),
		Aborter: aborter(abort), StreamMethod: true,
	}
	c.service.Calls().Begin(call)
	remote, release, err := c.connect(ctx, e.Address, config)
	if err != nil {
		c.reportFailure(ctx, &pick, call, err)
		return fmt.Errorf("endpoint %s: %w", e.Address, mtls.Explain(err, c.service.Name()))
	}
	call.Responded(true)
	call.Established()
	go c.followPrimary(ctx, e.ID, abort)
	stop := context.AfterFunc(ctx, func() {
		local.reset()
		remote.reset()
	})
	complete := relay(local, remote)
	release(stop() && complete)
	result, _ := call.End(inflight.Completed, connected) // a reset is the applications' matter
	pick.Report(result)
	return context.Cause(ctx)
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

// connect returns the endpoint's side of a connection, and the function that must end its use.
func (c *Caller) connect(ctx context.Context, address string, config *tls.Config) (_ side, release func(reusable bool), _ error) {
	if config == nil {
		conn, err := dial(ctx, address)
		return plain{conn}, func(bool) { _ = conn.Close() }, err
	}
	s, err := c.tunnels.open(ctx, address, config)
	return s, func(reusable bool) {
		if reusable {
			c.tunnels.put(address, s.tunnel)
		} else {
			s.close()
		}
	}, err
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
	}
}

func (c *Caller) reportUnroutable() { c.service.Client().Reporter().Unroutable(c.service.Name()) }

// followPrimary aborts a connection when another endpoint takes over. Otherwise a pooled session would
// keep writing to the former primary.
func (c *Caller) followPrimary(ctx context.Context, endpoint string, abort context.CancelCauseFunc) {
	for {
		changed := c.service.Changed()
		if primary := c.service.Settings().Connection.GetPrimary(); primary != "" && primary != endpoint {
			abort(errSwitched)
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
