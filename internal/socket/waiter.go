//go:build unix

package socket

import (
	"context"
	"net"
	"os"
	"sync"
	"time"
)

// epoch is the origin of deadlines, on the monotonic clock.
var epoch = time.Now()

// waiter blocks one direction of a connection until an event or its deadline. The timer is
// left running when the deadline moves later, so a busy connection rarely touches it.
type waiter struct {
	wake chan struct{} // capacity 1

	mu       sync.Mutex
	deadline time.Duration // since epoch; 0 = none
	firesAt  time.Duration // 0 = the timer is not running
	timer    *time.Timer
	waiting  bool
	closed   bool
}

func (w *waiter) signal() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

func (w *waiter) setDeadline(t time.Time) {
	if t.IsZero() {
		w.set(0)
	} else {
		w.set(max(t.Sub(epoch), 1))
	}
}

func (w *waiter) set(deadline time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.deadline = deadline; w.waiting {
		w.signal()
	}
}

// wait returns nil when the caller should check its condition again. canceled may be nil.
func (w *waiter) wait(canceled <-chan struct{}) (err error) {
	if err := w.begin(); err != nil {
		return err
	}
	if canceled == nil {
		<-w.wake
	} else {
		select {
		case <-w.wake:
		case <-canceled:
			err = context.Canceled
		}
	}
	w.mu.Lock()
	w.waiting = false
	w.mu.Unlock()
	return err
}

func (w *waiter) begin() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return net.ErrClosed
	}
	if w.deadline != 0 && (w.firesAt == 0 || w.firesAt > w.deadline) {
		switch left := w.deadline - time.Since(epoch); {
		case left <= 0:
			return os.ErrDeadlineExceeded
		case w.timer == nil:
			w.timer = time.AfterFunc(left, w.fire)
		default:
			w.timer.Reset(left)
		}
		w.firesAt = w.deadline
	}
	w.waiting = true
	return nil
}

func (w *waiter) fire() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.firesAt = 0
	w.signal()
}

func (w *waiter) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed = true; w.timer != nil {
		w.timer.Stop()
	}
	w.signal()
}
