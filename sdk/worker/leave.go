package worker

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/connectivity"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

// leaveStall is how long Leave waits while reports fail. It outlasts one call's timeout and
// the retry on another host.
const leaveStall = 3 * callTimeout

// Leave calls Drain and waits until the hosts have taken back every proxy, so that other
// workers can use them immediately. Call it after the last lease is released, while Run is
// running. It fails if ctx ends, no host is reachable, or reports fail for 15 s.
func (w *Worker) Leave(ctx context.Context) error {
	last := w.now()
	for w.Drain(); !w.released.Load(); {
		switch reported := w.reported.Load(); {
		case reported > last: // failed reports are retried with backoff instead
			last = reported
			signal(w.idle)
		case w.State() != Serving || !slices.ContainsFunc(w.hosts, (*host).reachable):
			return errors.New("no host is available")
		case w.now()-last > int64(leaveStall):
			return fmt.Errorf("no host accepted a report for %v", leaveStall)
		}
		if backoff.Sleep(ctx, leastInterval) != nil {
			return ctx.Err()
		}
	}
	return nil
}

// reachable is false once an attempt to connect has failed, or Run has returned.
func (h *host) reachable() bool {
	state := h.conn.GetState()
	return state != connectivity.TransientFailure && state != connectivity.Shutdown
}
