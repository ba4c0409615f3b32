package hop

import (
	"context"
	"sync"
	"sync/atomic"
)

// CancelNotifier is a request context that reports its cancellation without the allocations of
// context.AfterFunc. A server may supply one.
type CancelNotifier interface {
	// OnCancel sets the one function that is called when the context ends; nil removes it.
	// The function must not block.
	OnCancel(func())
}

// attemptContext is context.WithCancelCause that allocates nothing until Done is called.
type attemptContext struct {
	context.Context
	cancelled atomic.Bool

	mu       sync.Mutex
	cause    error
	notify   func()
	standard context.Context
	stop     context.CancelCauseFunc // of standard
}

var _ CancelNotifier = (*attemptContext)(nil)

func (c *attemptContext) cancel(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cancelled.Swap(true) {
		return
	}
	if c.cause = cause; c.stop != nil {
		c.stop(cause)
	}
	if c.notify != nil {
		c.notify()
	}
}

// OnCancel requires a parent that is a CancelNotifier too.
func (c *attemptContext) OnCancel(notify func()) {
	c.Context.(CancelNotifier).OnCancel(notify)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.notify = notify; notify != nil && c.cancelled.Load() {
		notify()
	}
}

func (c *attemptContext) Done() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.standard == nil {
		if c.standard, c.stop = context.WithCancelCause(c.Context); c.cancelled.Load() {
			c.stop(c.cause)
		}
	}
	return c.standard.Done()
}

// watched reports whether Done has been called.
func (c *attemptContext) watched() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.standard != nil
}

func (c *attemptContext) Err() error {
	err := c.Context.Err()
	if err == nil && c.cancelled.Load() {
		return context.Canceled
	}
	return err
}

// Value lets package context find standard, for its cause and to attach children to it.
func (c *attemptContext) Value(key any) any {
	c.mu.Lock()
	ctx := c.standard
	c.mu.Unlock()
	if ctx == nil {
		ctx = c.Context
	}
	return ctx.Value(key)
}
