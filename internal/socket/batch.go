package socket

import (
	"io"
	"runtime"
	"sync"
)

const (
	batchBytes = 64 << 10 // the most that is held back, or read ahead

	// maxYields limits how often a batch that is still growing lets the other goroutines run again.
	maxYields = 8
)

var batchBuffers = sync.Pool{New: func() any { return new([batchBytes]byte) }}

// A WriteBatch combines the small writes of an HTTP/2 connection. net/http writes a message's
// headers and body separately, and each write costs more than the rest of the framing. A batch
// waits only for the goroutines that are ready to run, never for a timer.
type WriteBatch struct {
	Send   func([]byte) (int, error)
	Failed func() // called if Send fails after Write has returned; may be nil

	mu     sync.Mutex
	buffer *[batchBytes]byte // nil while the batch is empty
	length int
}

func (b *WriteBatch) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.length+len(p) > batchBytes {
		b.flushLocked()
		return b.Send(p)
	}
	if b.buffer == nil {
		b.buffer = batchBuffers.Get().(*[batchBytes]byte)
		go b.flushSoon()
	}
	b.length += copy(b.buffer[b.length:], p)
	return len(p), nil
}

// flushSoon yields repeatedly, because the scheduler resumes it after a few dozen other goroutines
// even if more are ready.
func (b *WriteBatch) flushSoon() {
	for seen, yields := 0, 1; ; yields++ {
		runtime.Gosched()
		b.mu.Lock()
		complete := b.length <= seen || yields == maxYields
		seen = b.length
		if complete {
			b.flushLocked()
		}
		b.mu.Unlock()
		if complete {
			return
		}
	}
}

// Flush sends what is held back.
func (b *WriteBatch) Flush() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.flushLocked()
}

func (b *WriteBatch) flushLocked() {
	if b.buffer == nil {
		return
	}
	if _, err := b.Send(b.buffer[:b.length]); err != nil && b.Failed != nil {
		b.Failed()
	}
	batchBuffers.Put(b.buffer)
	b.buffer, b.length = nil, 0
}

// A ReadBatch combines small reads: net/http reads the header and the payload of each HTTP/2 frame
// separately, and TLS reads little more than a record. It holds a buffer only while that has unread
// data, and only if Source is a Conn. One goroutine uses it at a time.
type ReadBatch struct {
	Source io.Reader

	buffer *[batchBytes]byte
	unread []byte
}

func (b *ReadBatch) Read(p []byte) (int, error) {
	if len(b.unread) == 0 {
		conn, ok := b.Source.(pollingReader)
		if !ok || len(p) == 0 {
			return b.Source.Read(p)
		}
		if err := b.fill(conn); err != nil {
			return 0, err
		}
	}
	n := copy(p, b.unread)
	b.keep(b.unread[n:])
	return n, nil
}

// pollingReader is a Conn, which not every system has.
type pollingReader interface {
	AwaitReadable() error
	TryRead([]byte) (int, error)
}

func (b *ReadBatch) fill(conn pollingReader) error {
	for len(b.unread) == 0 {
		if err := conn.AwaitReadable(); err != nil {
			return err
		}
		b.buffer = batchBuffers.Get().(*[batchBytes]byte)
		n, err := conn.TryRead(b.buffer[:])
		b.keep(b.buffer[:n])
		if err != nil {
			return err
		}
	}
	return nil
}

func (b *ReadBatch) keep(unread []byte) {
	b.unread = unread
	if len(unread) == 0 {
		batchBuffers.Put(b.buffer)
		b.buffer, b.unread = nil, nil
	}
}
