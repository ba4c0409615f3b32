package proxy

import (
	"io"
	"math"
	"net/http"
	runtimemetrics "runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/client/hop"
)

const (
	// stallAfter is how long a stream makes no progress before it counts as stalled.
	stallAfter = time.Second

	// maxStalledBytes is half of a connection's window, so stalled streams never use that up.
	maxStalledBytes = 1 << 30
)

// stalledStreams limits the memory of the HTTP/2 streams whose receiver does not read. Each may hold a
// window of data. It resets only stalled streams, so they cannot harm other calls.
type stalledStreams struct {
	count atomic.Int64
	shed  atomic.Bool // a stream has been reset, and that is not logged yet
}

// tooMany also consults the heap, because net/http does not tell how much a stream holds, and
// thousands of nearly empty ones stall when their client pauses.
func (s *stalledStreams) tooMany() bool {
	samples := []runtimemetrics.Sample{{Name: "/gc/gomemlimit:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}}
	runtimemetrics.Read(samples)
	limit := min(maxStalledBytes, samples[0].Value.Uint64()/2)
	return uint64(s.count.Load())*hop.StreamWindow > limit && samples[1].Value.Uint64() > limit
}

// A stallTimer limits one wait of an HTTP/2 stream, which flow control can block even though its
// connection is writable. net/http has deadlines for that, but its connection's goroutine has to set and clear each.
type stallTimer struct {
	timer *time.Timer

	mu      sync.Mutex
	all     *stalledStreams
	stream  http.ResponseWriter // nil between waits; it must not be used after its handler has returned
	left    time.Duration       // of the timeout, when the timer fires
	counted bool
}

var stallTimers = sync.Pool{New: func() any { return new(stallTimer) }}

// watch resets the stream unless stop is called in time.
func (s *stalledStreams) watch(stream http.ResponseWriter, timeout time.Duration) *stallTimer {
	t := stallTimers.Get().(*stallTimer)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.all, t.stream, t.left = s, stream, timeout
	t.arm()
	return t
}

func (t *stallTimer) arm() {
	wait := min(t.left, stallAfter)
	t.left -= wait
	if t.timer == nil {
		t.timer = time.AfterFunc(wait, t.expire)
	} else {
		t.timer.Reset(wait)
	}
}

func (t *stallTimer) expire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stream == nil {
		return
	}
	if !t.counted {
		t.counted = true
		t.all.count.Add(1)
	}
	if t.left > 0 {
		if !t.all.tooMany() {
			t.arm()
			return
		}
		t.all.shed.Store(true)
	}
	_ = http.NewResponseController(t.stream).SetWriteDeadline(time.Unix(1, 0)) // HTTP/2 supports it
	t.end()
}

func (t *stallTimer) end() {
	if t.counted {
		t.all.count.Add(-1)
	}
	t.stream, t.counted = nil, false
}

// stop accepts a nil receiver.
func (t *stallTimer) stop() {
	if t == nil {
		return
	}
	t.mu.Lock()
	t.end()
	t.mu.Unlock()
	if t.timer.Stop() { // otherwise expire may be about to run
		stallTimers.Put(t)
	}
}

// unreadBody watches the pauses between the reads of an HTTP/2 request body. The upstream transport
// reads it on its own goroutine, possibly after the handler has returned.
type unreadBody struct {
	io.ReadCloser
	stalled *stalledStreams

	mu     sync.Mutex
	stream http.ResponseWriter // nil once the handler has returned
	pause  *stallTimer         // nil during a read
}

func (b *unreadBody) Read(p []byte) (int, error) {
	b.setPaused(false)
	n, err := b.ReadCloser.Read(p)
	b.setPaused(err == nil)
	return n, err
}

func (b *unreadBody) setPaused(paused bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pause.stop()
	b.pause = nil
	if paused && b.stream != nil {
		b.pause = b.stalled.watch(b.stream, math.MaxInt64) // the upstream timeout applies
	}
}

func (b *unreadBody) detach() {
	b.mu.Lock()
	b.stream = nil
	b.mu.Unlock()
	b.setPaused(false)
}
