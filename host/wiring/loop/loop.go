// Package loop runs the host's background loops. Components return their loops, and
// package host starts them together and stops if one fails.
package loop

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

// A Loop is a named background task.
type Loop struct {
	name string
	run  func(context.Context) error
}

// New returns a Loop. run must return when its context ends, and may return nil earlier.
func New(name string, run func(context.Context) error) Loop { return Loop{name, run} }

// Critical returns a Loop that may write to a full or saturated store.
func Critical(name string, run func(context.Context) error) Loop {
	return New(name, func(ctx context.Context) error { return run(store.WithPriority(ctx, store.Critical)) })
}

// Start runs each loop in a goroutine. An error that a loop returns before ctx ends is
// sent to failed, which must have capacity for it. wait blocks until all loops return.
func Start(ctx context.Context, loops []Loop, failed chan<- error) (wait func()) {
	var running sync.WaitGroup
	for _, l := range loops {
		running.Go(func() {
			if err := l.run(ctx); err != nil && ctx.Err() == nil {
				failed <- fmt.Errorf("%s: %w", l.name, err)
			}
		})
	}
	return running.Wait
}

// Every calls f after each interval, and returns nil when ctx ends.
func Every(ctx context.Context, interval time.Duration, f func()) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			f()
		}
	}
}
