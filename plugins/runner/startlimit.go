package runner

import (
	"context"
	"fmt"
	"time"
)

// MaxHandshakeTime is the longest wait for a handshake that fits into the minute that a reload
// may take.
const MaxHandshakeTime = 40 * time.Second

// HandshakeContext returns a context that is canceled when a starting process has had limit to
// print its handshake. Its cause is then the error to report. pid returns 0 until there is a process.
//
// The time that the process waits for a CPU does not count, up to a total of MaxHandshakeTime. A
// busy machine therefore does not fail a start, and a process that blocks gains no time.
func HandshakeContext(ctx context.Context, limit time.Duration, pid func() int) (context.Context, context.CancelFunc) {
	return handshakeContext(ctx, limit, func() time.Duration { return cpuWait(pid()) })
}

func handshakeContext(parent context.Context, limit time.Duration, waited func() time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	began := time.Now()
	go func() {
		for allowed := limit; ; {
			select {
			case <-ctx.Done():
				return
			case <-time.After(allowed - time.Since(began)):
			}
			wait := waited().Truncate(time.Second)
			extended := min(limit+wait, MaxHandshakeTime)
			switch {
			case extended > allowed:
				allowed = extended
			case allowed > limit:
				cancel(fmt.Errorf("no handshake within %v, and %v more because the process waited for a CPU", limit, allowed-limit))
				return
			default:
				cancel(fmt.Errorf("no handshake within %v", limit))
				return
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}
