// Package logqueue writes the logs of the long-running programs in the background. If
// the destination stalls, fills up or closes, lines are dropped and counted, and the
// program keeps working.
package logqueue

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

const (
	capacity     = 4 << 20 // bytes waiting to be written
	keptBuffer   = 64 << 10
	closeTimeout = 2 * time.Second
)

// Options configure a Queue. The callbacks are optional and run on its goroutine.
type Options struct {
	// Interval is the pause after each write, in which a busy log collects the next batch.
	Interval time.Duration
	// Failed is called when writes start to fail.
	Failed func(error)
	// Recovered is called after a successful write if lines were dropped since the last one.
	Recovered func(dropped int64)
}

// A Queue is an io.Writer that never blocks or fails. It is safe for concurrent use.
type Queue struct {
	out           io.Writer
	options       Options
	dropped       atomic.Int64
	wake          chan struct{}
	closing, done chan struct{}

	mu      sync.Mutex
	pending []byte

	// Used only by run.
	reported int64 // the value of dropped at the last call of Recovered
	failing  bool
	midLine  bool // the last write failed in the middle of a line
}

// New returns a queue that writes to out until Close.
func New(out io.Writer, options Options) *Queue {
	q := &Queue{out: out, options: options, wake: make(chan struct{}, 1), closing: make(chan struct{}), done: make(chan struct{})}
	go q.run()
	return q
}

// Write queues whole lines, or drops all of them if the queue is full.
func (q *Queue) Write(lines []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.pending)+len(lines) > capacity {
		q.drop(lines)
		return len(lines), nil
	}
	q.pending = append(q.pending, lines...)
	select {
	case q.wake <- struct{}{}:
	default:
	}
	return len(lines), nil
}

func (q *Queue) drop(lines []byte) { q.dropped.Add(int64(bytes.Count(lines, []byte("\n")))) }

// Dropped returns the number of lost lines. A nil Queue has none.
func (q *Queue) Dropped() int64 {
	if q == nil {
		return 0
	}
	return q.dropped.Load()
}

// Close waits up to two seconds for the queued lines to be written. Call it once.
func (q *Queue) Close() {
	close(q.closing)
	select {
	case <-q.done:
	case <-time.After(closeTimeout):
	}
}

func (q *Queue) run() {
	defer close(q.done)
	var batch []byte
	for {
		closing := false
		select {
		case <-q.wake:
		case <-q.closing:
			closing = true
		}
		if cap(batch) > keptBuffer && len(batch) < keptBuffer {
			batch = nil // release the memory of a past backlog
		}
		q.mu.Lock()
		batch, q.pending = q.pending, batch[:0]
		q.mu.Unlock()
		if len(batch) > 0 {
			q.flush(batch)
			time.Sleep(q.options.Interval)
		} else if closing {
			return
		}
	}
}

func (q *Queue) flush(batch []byte) {
	if q.midLine {
		_, err := io.WriteString(q.out, "\n")
		q.midLine = err != nil
	}
	n, err := q.out.Write(batch)
	if err != nil {
		q.drop(batch[n:])
		q.midLine = q.midLine || n > 0 && batch[n-1] != '\n'
		if !q.failing && q.options.Failed != nil {
			q.options.Failed(err)
		}
	} else if dropped := q.Dropped(); dropped > q.reported && q.options.Recovered != nil {
		q.options.Recovered(dropped - q.reported)
		q.reported = dropped
	}
	q.failing = err != nil
}
