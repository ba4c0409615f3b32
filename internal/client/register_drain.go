package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	drainPoll = 100 * time.Millisecond

	// drainGrace limits the wait for a host that does not respond or a client that
	// does not confirm. It covers a client's failover and several report intervals.
	drainGrace = 5 * time.Second
)

var errNotWithdrawn = errors.New("the endpoint is still in service; check whether another process uses its ID")

// DrainAndWait implements dona.Registration.DrainAndWait, which documents it.
func (r *Registration) DrainAndWait(ctx context.Context) error {
	r.Drain()
	errs := make([]error, len(r.client.hosts))
	var polls sync.WaitGroup
	for i, h := range r.client.hosts {
		polls.Go(func() {
			if err := r.awaitDrain(ctx, h); err != nil {
				errs[i] = fmt.Errorf("drain %s at host %s: %w", r.endpoint.ID, h.address, err)
			}
		})
	}
	polls.Wait()
	if ctx.Err() == nil && slices.Contains(errs, nil) {
		return nil
	}
	return errors.Join(errs...)
}

// awaitDrain polls one host, which knows only the clients connected to it.
func (r *Registration) awaitDrain(ctx context.Context, h *host) error {
	var last *donav1.DrainStatus // nil until the endpoint is withdrawn
	giveUp := time.Now().Add(drainGrace)
	missingUntil := reconnectDeadline(ctx)
	announce := sync.OnceFunc(func() {
		r.client.opts.Log.Info("waiting for clients to reconnect", "endpoint", r.endpoint.ID, "host", h.address, "missing_clients", last.GetMissingClients())
	})
	for {
		st, err := r.drainStatus(ctx, h)
		switch {
		case errors.Is(err, ErrClosed), status.Code(err) == codes.PermissionDenied:
			return err
		case err != nil:
		case !st.Withdrawn:
			err = errNotWithdrawn
		case st.PendingClients == 0 && st.BusyClients == 0:
			return nil
		default:
			if last == nil || st.BusyClients > 0 {
				giveUp = time.Now().Add(drainGrace)
			}
			last = st
		}
		// Calls that were in flight when the host went away probably still are.
		outOfSight := st.GetMissingClients() > 0 || err != nil && last.GetBusyClients() > 0
		if outOfSight && time.Until(missingUntil) > drainGrace {
			announce()
			giveUp = time.Now().Add(drainGrace)
		}
		if backoff.Sleep(ctx, drainPoll) != nil {
			if last == nil {
				return context.Cause(ctx)
			}
			return fmt.Errorf("%w (clients with calls in flight: %d, unconfirmed: %d)", context.Cause(ctx), last.BusyClients, last.PendingClients)
		}
		if st.GetBusyClients() == 0 && time.Now().After(giveUp) {
			r.client.opts.Log.Warn("drain was not fully confirmed", "endpoint", r.endpoint.ID, "host", h.address, "pending_clients", last.GetPendingClients(), "error", err)
			return err
		}
	}
}

// reconnectDeadline returns how long to wait for missing clients. It leaves part of the time for
// stopping the server, which often shares ctx. Without a deadline, they get no extra time.
func reconnectDeadline(ctx context.Context) time.Time {
	deadline, limited := ctx.Deadline()
	if !limited {
		return time.Now()
	}
	return deadline.Add(-time.Until(deadline) / 4)
}

func (r *Registration) drainStatus(ctx context.Context, h *host) (*donav1.DrainStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, drainGrace)
	defer cancel()
	api, err := r.client.api(ctx, h)
	if err != nil {
		return nil, err
	}
	return api.GetDrainStatus(ctx, &donav1.GetDrainStatusRequest{Service: r.endpoint.Service, EndpointId: r.endpoint.ID})
}
