package uncaught

import (
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// A stream's backlog is read after readDelay. Output beyond maxBacklog is not counted, which also
	// limits the CPU time that endless output takes.
	maxBacklog = 1 << 20
	readDelay  = 250 * time.Millisecond
	// idleTime is how long a trace may pause before it counts as complete.
	idleTime = time.Second
)

// A Counter counts the errors of one start of an application. It is safe for concurrent use.
type Counter struct {
	counts  atomic.Pointer[donav1.ErrorCounts]
	skipped func()

	mu      sync.Mutex // held while output is read
	streams []*stream
	errors  []*donav1.UncaughtError // the most recent last
	changed bool
}

// NewCounter returns a counter that calls skipped when output first arrives too fast to be read.
func NewCounter(skipped func()) *Counter {
	c := &Counter{skipped: sync.OnceFunc(skipped)}
	c.counts.Store(&donav1.ErrorCounts{ProcessId: rand.Uint64()})
	return c
}

// Counts returns the same message until the counts change. It does not block.
func (c *Counter) Counts() *donav1.ErrorCounts { return c.counts.Load() }

// NewStream returns the writer for one of the application's streams. It never waits for the count.
func (c *Counter) NewStream() io.Writer {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := &stream{scanner: scanner{found: c.add}}
	s.timer = time.AfterFunc(math.MaxInt64, func() { c.read(s, false) })
	c.streams = append(c.streams, s)
	return s
}

// Flush counts all output so far, without waiting for the rest of a trace.
func (c *Counter) Flush() {
	c.mu.Lock()
	streams := c.streams
	c.mu.Unlock()
	for _, s := range streams {
		c.read(s, true)
	}
}

func (c *Counter) read(s *stream, flush bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	backlog, overflowed := s.take()
	s.scanner.write(backlog)
	if overflowed {
		s.scanner.skip()
		c.skipped()
	}
	if len(backlog) == 0 || flush {
		s.scanner.idle()
	}
	if c.changed {
		next := &donav1.ErrorCounts{ProcessId: c.Counts().ProcessId, Errors: c.errors}
		c.counts.Store(proto.CloneOf(next))
		c.changed = false
	}
}

func (c *Counter) add(e *donav1.UncaughtError) {
	if at := slices.IndexFunc(c.errors, func(old *donav1.UncaughtError) bool { return old.Id == e.Id }); at >= 0 {
		e = c.errors[at]
		e.Count = max(e.Count, e.Count+1) // it stops at the highest number
		c.errors = slices.Delete(c.errors, at, at+1)
	}
	c.errors = append(c.errors[max(0, len(c.errors)+1-MaxKinds):], e)
	c.changed = true
}

type stream struct {
	scanner scanner // guarded by the counter's mutex

	mu         sync.Mutex
	timer      *time.Timer
	backlog    []byte
	overflowed bool
}

func (s *stream) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.backlog) == 0 {
		s.timer.Reset(readDelay)
	}
	kept := min(len(p), maxBacklog-len(s.backlog))
	s.backlog = append(s.backlog, p[:kept]...)
	s.overflowed = s.overflowed || kept < len(p)
	return len(p), nil
}

// take empties the backlog. Unless that was empty, the stream is read again after idleTime.
func (s *stream) take() (backlog []byte, overflowed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	backlog, overflowed = s.backlog, s.overflowed
	s.backlog, s.overflowed = nil, false
	if len(backlog) > 0 {
		s.timer.Reset(idleTime)
	}
	return backlog, overflowed
}
