package proxy

import (
	"runtime"
	"sync"
)

// maxBatch is the most that a connection holds back.
const maxBatch = 16 << 10

var batchBuffers = sync.Pool{New: func() any { return new([maxBatch]byte) }}

// writeBatch combines the small writes of an HTTP/2 connection. net/http writes a response's
// headers and body separately, and each write costs more than the rest of the framing. A batch
// waits only for the goroutines that are ready to run, never for a timer.
type writeBatch struct {
	send  func([]byte) (int, error)
	abort func() error // closes the connection

	mu     sync.Mutex
	buffer *[maxBatch]byte // nil while the batch is empty
	length int
}

func (b *writeBatch) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.length+len(p) > maxBatch {
		b.flushLocked()
		return b.send(p)
	}
	if b.buffer == nil {
		b.buffer = batchBuffers.Get().(*[maxBatch]byte)
		go func() {
			runtime.Gosched()
			b.flush()
		}()
	}
	b.length += copy(b.buffer[b.length:], p)
	return len(p), nil
}

func (b *writeBatch) flush() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.flushLocked()
}

func (b *writeBatch) flushLocked() {
	if b.buffer == nil {
		return
	}
	if _, err := b.send(b.buffer[:b.length]); err != nil {
		_ = b.abort() // the writer has already returned
	}
	batchBuffers.Put(b.buffer)
	b.buffer, b.length = nil, 0
}
