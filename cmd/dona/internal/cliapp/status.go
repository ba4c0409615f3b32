package cliapp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/protocol"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Status returns the status of a service.
func (c *Conn) Status(service string) (*donav1.StatusReply, error) {
	return Call(c, "status of "+service, c.Control.GetStatus, &donav1.GetStatusRequest{Service: service})
}

// WaitExpired returns the error of a watch that has reached its --max-wait.
func WaitExpired(service string, maxWait time.Duration) error {
	return &Error{Exit: ExitWaitExpired, Kind: "WAIT_EXPIRED", Message: fmt.Sprintf("%s: no result within %s; the rollout is not affected", service, maxWait)}
}

// EndedError returns the error for a version that was not released. It omits the long cause of a
// rollback if the summary of st, which may be nil, has replaced it.
func (a *App) EndedError(st *donav1.RolloutStatus, result, cause string) error {
	if st.GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK && a.SummaryReplacesStderr(st) {
		return Failf("ENDED", "%s", result)
	}
	return Failf("ENDED", "%s: %s", result, cause)
}

// reconnectTimeout is how long a watch waits for an unavailable host. Tests shorten it.
var reconnectTimeout = 30 * time.Second

const reconnectInterval = time.Second / 2

// WatchStatus calls onStatus with each status of a service until it returns true or an error.
// After the first status, it reconnects if the host becomes unavailable.
func (a *App) WatchStatus(c *Conn, service string, onStatus func(*donav1.StatusReply) (bool, error)) error {
	return watch(c, "watch of "+service, false, c.Control.WatchStatus, &donav1.GetStatusRequest{Service: service}, onStatus)
}

// WatchVariant is WatchStatus for a variant. It also waits for a host that is unavailable at
// the start.
func (c *Conn) WatchVariant(service, variant string, onStatus func(*donav1.VariantStatus) (bool, error)) error {
	request := &donav1.WatchVariantRequest{Service: service, Variant: variant}
	return watch(c, "watch of "+service, true, donav1.NewVariantsClient(c.GRPC).WatchVariant, request, onStatus)
}

// FollowVariant is WatchVariant for a long-running command. It waits silently and without limit
// for an unavailable host, and returns other gRPC errors unchanged.
func (c *Conn) FollowVariant(service, variant string, onStatus func(*donav1.VariantStatus) bool) error {
	request := &donav1.WatchVariantRequest{Service: service, Variant: variant}
	for {
		err := readStream(c, donav1.NewVariantsClient(c.GRPC).WatchVariant, request, func(v *donav1.VariantStatus) (bool, error) { return onStatus(v), nil })
		if !isTransient(err) || backoff.Sleep(c.Ctx, 2*reconnectInterval) != nil {
			return err
		}
	}
}

type streamRPC[Q, R any] = func(context.Context, Q, ...grpc.CallOption) (grpc.ServerStreamingClient[R], error)

// watch reopens a stream that fails. Unless reconnect is set, only an unavailable store may
// delay the first one.
func watch[Q, R any](c *Conn, operation string, reconnect bool, rpc streamRPC[Q, R], request Q, onReply func(*R) (bool, error)) error {
	var lostAt time.Time
	for attempt, start := 1, time.Now(); ; attempt++ {
		err := readStream(c, rpc, request, func(reply *R) (bool, error) {
			reconnect, lostAt = true, time.Time{}
			return onReply(reply)
		})
		var final *Error
		switch {
		case err == nil || errors.As(err, &final):
			return err
		case c.Ctx.Err() != nil:
			return c.Ctx.Err()
		case lacksStore(err) && attempt < len(c.addresses):
			continue // the connection has moved to the next host
		case !reconnect && protocol.ReasonOf(err) == protocol.StoreUnavailable && time.Since(start) < c.Timeout:
			_ = backoff.Sleep(c.Ctx, reconnectInterval) // the next attempt reports a cancellation
			continue
		case !reconnect || !isTransient(err):
			return c.RPCError(operation, err)
		}
		if lostAt.IsZero() {
			lostAt = time.Now()
			c.owner.Note("the host at " + c.Target + " is unavailable; reconnecting")
		}
		if time.Since(lostAt) > reconnectTimeout {
			return &Error{Exit: ExitLost, Kind: "AWAY", Message: fmt.Sprintf("%s: no host at %s was available for %s, so the result is unknown; watch again when one is back (%s)",
				operation, c.Target, reconnectTimeout, status.Convert(err).Message())}
		}
		if err := backoff.Sleep(c.Ctx, reconnectInterval); err != nil {
			return err
		}
	}
}

// readStream reads one stream. Only the first response has a deadline.
func readStream[Q, R any](c *Conn, rpc streamRPC[Q, R], request Q, onReply func(*R) (bool, error)) error {
	ctx, cancel := context.WithCancelCause(c.Ctx)
	defer cancel(nil)
	first := time.AfterFunc(c.Timeout, func() { cancel(context.DeadlineExceeded) })
	defer first.Stop()
	stream, err := rpc(ctx, request, grpc.WaitForReady(false))
	for err == nil {
		var reply *R
		if reply, err = stream.Recv(); err != nil {
			break
		}
		first.Stop()
		if done, err := onReply(reply); err != nil || done {
			return err
		}
	}
	switch {
	case errors.Is(context.Cause(ctx), context.DeadlineExceeded):
		return status.Error(codes.DeadlineExceeded, "timed out before the first response")
	case errors.Is(err, io.EOF):
		return status.Error(codes.Unavailable, "the host closed the watch stream")
	}
	return err
}

// isTransient reports whether a retry may succeed.
func isTransient(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Aborted, codes.Canceled:
		return true
	}
	return false
}

// StatusIfExists is like Status, but returns nil for a service that does not exist yet.
func (c *Conn) StatusIfExists(service string) (*donav1.StatusReply, error) {
	reply, err := c.Status(service)
	var f *Error
	if errors.As(err, &f) && f.Kind == "NOT_FOUND" {
		return nil, nil
	}
	if f != nil && f.Kind == "PERMISSION_DENIED" { // the user did not ask for a status
		f.Message = strings.TrimPrefix(f.Message, "status of ")
	}
	return reply, err
}
