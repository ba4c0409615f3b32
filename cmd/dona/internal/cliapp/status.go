package cliapp

import (
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/cmd/internal/delay"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Status returns the status of a service.
func (c *Conn) Status(service string) (*donav1.StatusReply, error) {
	return Call(c, "status of "+service, c.Control.GetStatus, &donav1.GetStatusRequest{Service: service})
}

// reconnectTimeout is how long a watch waits for an unavailable host.
const reconnectTimeout = 30 * time.Second

// WatchStatus calls onStatus with each status of a service until it returns true or an error.
// After the first status, it reconnects if the host becomes unavailable.
func (a *App) WatchStatus(c *Conn, service string, onStatus func(*donav1.StatusReply) (bool, error)) error {
	operation := "watch of " + service
	var received bool
	var lostAt time.Time
	for attempt := 1; ; attempt++ {
		err := readStatus(c, service, func(reply *donav1.StatusReply) (bool, error) {
			received, lostAt = true, time.Time{}
			return onStatus(reply)
		})
		var final *Error
		switch {
		case err == nil || errors.As(err, &final):
			return err
		case c.Ctx.Err() != nil:
			return c.Ctx.Err()
		case lacksStore(err) && attempt < len(c.addresses):
			continue // the connection has moved to the next host
		case !received || !isTransient(err):
			return c.RPCError(operation, err)
		}
		if lostAt.IsZero() {
			lostAt = time.Now()
			a.Note("the host at " + c.Target + " is unavailable; reconnecting")
		}
		if time.Since(lostAt) > reconnectTimeout {
			return c.RPCError(operation, err)
		}
		if err := delay.Sleep(c.Ctx, time.Second/2); err != nil {
			return err
		}
	}
}

// readStatus reads one status stream. Only the first response has a deadline.
func readStatus(c *Conn, service string, onStatus func(*donav1.StatusReply) (bool, error)) error {
	ctx, cancel := context.WithCancelCause(c.Ctx)
	defer cancel(nil)
	first := time.AfterFunc(c.Timeout, func() { cancel(context.DeadlineExceeded) })
	defer first.Stop()
	stream, err := c.Control.WatchStatus(ctx, &donav1.GetStatusRequest{Service: service}, grpc.WaitForReady(false))
	if err != nil {
		return err
	}
	for {
		reply, err := stream.Recv()
		if err != nil {
			if errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
				return status.Error(codes.DeadlineExceeded, "no initial response")
			}
			if errors.Is(err, io.EOF) {
				return status.Error(codes.Unavailable, "the host closed the watch stream")
			}
			return err
		}
		first.Stop()
		if done, err := onStatus(reply); err != nil || done {
			return err
		}
	}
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
