package ingress

import "sync"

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

func getBuffer(small bool) []byte {
	if small {
		return smallBuffers.Get().(*[smallBuffer]byte)[:]
	}
	return largeBuffers.Get().(*[largeBuffer]byte)[:]
}

func putBuffer(b []byte) {
	if len(b) == smallBuffer {
		smallBuffers.Put((*[smallBuffer]byte)(b))
	} else {
		largeBuffers.Put((*[largeBuffer]byte)(b))
	}
}
