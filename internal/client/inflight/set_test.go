package inflight

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A watcher records what a Set does.
type watcher struct {
	mu      sync.Mutex
	sweeps  int
	open    int
	aborted error
}

func (w *watcher) Abort(cause error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.aborted = cause
}

func (w *watcher) publish(_ string, open []*donav1.OpenCalls) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sweeps++
	w.open = len(open)
}

func (w *watcher) after(d time.Duration) (sweeps, open int, aborted error) {
	time.Sleep(d)
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.sweeps, w.open, w.aborted
}

func TestASilentStreamIsSweptOnlyAfterAChange(t *testing.T) {
	const grace = 30 * time.Second
	elsewhere := &Rules{Boundaries: &donav1.Boundaries{Caller: "eu"}}
	for name, c := range map[string]struct {
		change func(*Set, *Call)
		want   error
	}{
		"end":        {func(_ *Set, c *Call) { c.End(Completed, Status{}) }, nil},
		"denial":     {func(s *Set, _ *Call) { s.SetDenied(true) }, ErrDenied},
		"boundary":   {func(s *Set, _ *Call) { s.SetRules(elsewhere) }, ErrOutsideBoundary},
		"withdrawal": {func(s *Set, _ *Call) { s.Update(nil, func(string) bool { return true }, "") }, ErrWithdrawn},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &watcher{}
				s, call := &Set{Grace: grace, Publish: w.publish}, &Call{Variant: "v1", Aborter: w}
				s.Begin(call)
				defer call.End(Completed, Status{})
				call.Established()
				if sweeps, open, _ := w.after(time.Hour); sweeps != 1 || open != 1 {
					t.Errorf("%d sweeps have reported the stream, and the last has %d entries", sweeps, open)
				}
				c.change(s, call)
				if _, open, aborted := w.after(grace + time.Second); open != 0 || !errors.Is(aborted, c.want) {
					t.Errorf("%d entries are open, and the cause is %v", open, aborted)
				}
			})
		})
	}
}
