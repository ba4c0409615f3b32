package proxy

import (
	"net/http"
	"sync"
	"time"
)

// A stallTimer limits each write to an HTTP/2 stream, which flow control can block even though its
// connection is writable. net/http has deadlines for that, but its connection's goroutine has to set and clear each.
type stallTimer struct {
	timer *time.Timer

	mu     sync.Mutex
	stream http.ResponseWriter // nil between writes; it must not be used after its handler has returned
}

var stallTimers = sync.Pool{New: func() any { return new(stallTimer) }}

// startStallTimer resets the stream unless stop is called in time.
func startStallTimer(stream http.ResponseWriter, timeout time.Duration) *stallTimer {
	t := stallTimers.Get().(*stallTimer)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stream = stream
	if t.timer == nil {
		t.timer = time.AfterFunc(timeout, t.expire)
	} else {
		t.timer.Reset(timeout)
	}
	return t
}

func (t *stallTimer) expire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stream != nil {
		_ = http.NewResponseController(t.stream).SetWriteDeadline(time.Unix(1, 0)) // HTTP/2 supports it
	}
}

func (t *stallTimer) stop() {
	t.mu.Lock()
	t.stream = nil
	t.mu.Unlock()
	if t.timer.Stop() { // otherwise expire may be about to run
		stallTimers.Put(t)
	}
}
