package proxy

import (
	"math/bits"
	"runtime"
	"slices"
	"sync"
	"time"
)

const encoderIdleTime = time.Minute

// encoderPool lends at most one encoder per CPU. An encoder occupies 1 to 3 MiB, so a response
// borrows one only while it computes, and never while it waits for the network. A sync.Pool would
// keep losing them, because the proxy collects garbage several times a second.
type encoderPool[T any] struct {
	create func() (*T, error)
	slots  chan struct{}

	mu     sync.Mutex
	idle   []*T // the most recently used is last
	expiry *time.Timer
}

func newEncoderPool[T any](create func() (*T, error)) *encoderPool[T] {
	return &encoderPool[T]{create: create, slots: make(chan struct{}, runtime.GOMAXPROCS(0))}
}

// use calls encode with an encoder, which is discarded if encode fails.
func (p *encoderPool[T]) use(encode func(*T) error) (err error) {
	p.slots <- struct{}{}
	defer func() { <-p.slots }()
	encoder := p.pop()
	if encoder == nil {
		if encoder, err = p.create(); err != nil {
			return err
		}
	}
	if err := encode(encoder); err != nil {
		return err
	}
	p.push(encoder)
	return nil
}

func (p *encoderPool[T]) pop() (encoder *T) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.idle); n > 0 {
		encoder = p.idle[n-1]
		p.idle = slices.Delete(p.idle, n-1, n)
	}
	return encoder
}

func (p *encoderPool[T]) push(encoder *T) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, encoder)
	if p.expiry == nil {
		p.expiry = time.AfterFunc(encoderIdleTime, p.expire)
	} else {
		p.expiry.Reset(encoderIdleTime)
	}
}

func (p *encoderPool[T]) expire() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = nil
}

var sizedBuffers [bits.UintSize]sync.Pool // by the logarithm of their capacity

// borrowBuffer returns an empty buffer with a capacity of at least size.
func borrowBuffer(size int) *[]byte {
	class := bits.Len(uint(max(size, 512) - 1))
	if buffer, ok := sizedBuffers[class].Get().(*[]byte); ok {
		return buffer
	}
	return new(make([]byte, 0, 1<<class))
}

func returnBuffer(buffer *[]byte) {
	*buffer = (*buffer)[:0]
	sizedBuffers[bits.Len(uint(cap(*buffer)))-1].Put(buffer)
}
