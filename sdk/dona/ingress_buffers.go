package dona

import (
	"strings"
	"sync"
)

// Every response in flight holds a copy buffer, so short responses and mostly idle
// event streams get a small one.
const (
	smallBuffer = 2 << 10
	largeBuffer = 32 << 10
)

var (
	smallBuffers = sync.Pool{New: func() any { return new([smallBuffer]byte) }}
	largeBuffers = sync.Pool{New: func() any { return new([largeBuffer]byte) }}
)

// Get implements httputil.BufferPool.
func (x *exchange) Get() []byte {
	n := x.response.ContentLength
	if 0 <= n && n <= 2*smallBuffer || strings.HasPrefix(contentType(x.response.Header), "text/event-stream") {
		return smallBuffers.Get().(*[smallBuffer]byte)[:]
	}
	return largeBuffers.Get().(*[largeBuffer]byte)[:]
}

// Put implements httputil.BufferPool.
func (*exchange) Put(b []byte) {
	if len(b) == smallBuffer {
		smallBuffers.Put((*[smallBuffer]byte)(b))
	} else {
		largeBuffers.Put((*[largeBuffer]byte)(b))
	}
}
