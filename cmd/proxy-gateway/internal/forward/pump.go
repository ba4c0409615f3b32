package forward

import (
	"errors"
	"io"
	"math"
	"os"
	"sync/atomic"
)

// inlineReads is how often a pump may read on an event loop before it needs a goroutine.
const inlineReads = 4

// pump copies one direction of a tunnel. Between two plain sockets it has neither a buffer
// nor a goroutine while idle.
type pump struct {
	t        *tunnel
	from, to *stream
	total    *atomic.Int64
	moved    atomic.Bool // since the last idle check
	writing  atomic.Bool // in a write, which has its own timeout
}

func (p *pump) start(t *tunnel, from, to *stream, total *atomic.Int64) {
	p.t, p.from, p.to, p.total = t, from, to, total
	if from.plain == nil || to.plain == nil {
		go func() { p.end(p.copyBlocking()) }()
		return
	}
	if from.plain.OnReadable(p.copyInline); !from.plain.Park() {
		p.copyInline()
	}
}

func (p *pump) count(n int) {
	if n > 0 {
		p.moved.Store(true)
		p.total.Add(int64(n))
	}
}

// active reports whether data has moved since the last call.
func (p *pump) active() bool { return p.moved.Swap(false) || p.writing.Load() }

// copyInline copies what it can without blocking.
func (p *pump) copyInline() {
	buf := copyBuffers.Get().(*[copySize]byte)
	var rest []byte
	for range inlineReads {
		n, err := p.from.plain.TryRead(buf[:])
		sent := 0
		if p.count(n); n > 0 {
			sent, err = p.to.plain.TryWrite(buf[:n])
			p.to.written += int64(sent)
		}
		if rest = buf[sent:n]; err == nil && len(rest) > 0 {
			break
		}
		if err != nil || p.from.plain.Park() {
			if copyBuffers.Put(buf); err != nil {
				p.end(n > 0, err)
			}
			return
		}
	}
	go p.copyBulk(buf, rest)
}

// copyBulk writes the rest of buf, then has the kernel copy until the source is drained.
func (p *pump) copyBulk(buf *[copySize]byte, rest []byte) {
	writing, err := true, p.write(rest)
	copyBuffers.Put(buf)
	for err == nil {
		if p.from.plain.Park() {
			return
		}
		var n int
		p.writing.Store(true)
		n, writing, err = p.to.splice(p.from, math.MaxInt64)
		p.count(n)
		p.writing.Store(false)
	}
	p.end(writing, err)
}

func (p *pump) write(data []byte) error {
	p.writing.Store(true)
	defer p.writing.Store(false)
	_, err := p.to.Write(data)
	return err
}

// copyBlocking copies between any two connections. It waits with a small buffer, unless
// much data arrived shortly before.
func (p *pump) copyBlocking() (writing bool, err error) {
	p.from.each(max(p.t.c.s.Limits.Idle/idleChecks, shortestCheck))
	small := make([]byte, smallSize)
	for buf := small; ; {
		n, err := p.from.Read(buf)
		if p.count(n); n > 0 {
			if err := p.write(buf[:n]); err != nil {
				return true, err
			}
		}
		switch {
		case err != nil && len(buf) == copySize:
			copyBuffers.Put((*[copySize]byte)(buf))
			buf = small
		case n == len(buf) && n == smallSize:
			buf = copyBuffers.Get().(*[copySize]byte)[:]
		}
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return false, err
		}
	}
}

// end passes EOF on, or closes the tunnel after an error. writing reports that the error is
// the destination's.
func (p *pump) end(writing bool, err error) {
	if !writing && errors.Is(err, io.EOF) {
		if err = nil; p.t.halfClose() {
			writing, err = true, p.to.closeWrite()
		}
	}
	p.t.ended(writing == (p == &p.t.up), err)
}
