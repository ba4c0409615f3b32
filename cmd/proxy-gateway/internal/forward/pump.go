package forward

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"math"
	"net"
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

	inspect bool // the tunnel's opening needs to see what is read
	hold    bool // it must see the next read, so that cannot be spliced
}

func (p *pump) start(t *tunnel, from, to *stream, total *atomic.Int64) {
	p.t, p.from, p.to, p.total = t, from, to, total
	if from.plain == nil || to.plain == nil {
		go p.copyBlocking()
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

// divert shows a read to the tunnel's opening, and adjusts what is left to forward. If it returns
// true, the caller must stop, because the pump continues on another goroutine.
func (p *pump) divert(data []byte, n *int, err *error) bool {
	if p == &p.t.up {
		if p.hold = p.t.fromClient(data, *err); p.hold {
			p.count(*n)
			if *n = 0; *err != nil {
				*err = net.ErrClosed
			}
		}
		return false
	}
	if p.t.fromUpstream(data) {
		p.inspect, p.hold = false, false
		return false
	}
	go p.salvage(bytes.Clone(data), *err)
	return true
}

// salvage continues after a doubtful first read from the upstream, on another one if possible.
func (p *pump) salvage(data []byte, err error) {
	if !p.t.salvage(data, err) {
		p.inspect, p.hold = false, false
		p.count(len(data))
		if failed := p.write(data); failed != nil || err != nil {
			p.end(failed != nil, cmp.Or(failed, err))
			return
		}
	}
	p.start(p.t, p.t.w.conn, p.to, p.total)
}

// copyInline copies what it can without blocking.
func (p *pump) copyInline() {
	buf := copyBuffers.Get().(*[copySize]byte)
	var rest []byte
	for i := 0; i < inlineReads || p.hold; i++ {
		n, err := p.from.plain.TryRead(buf[:])
		if p.inspect && (n > 0 || err != nil) && p.divert(buf[:n], &n, &err) {
			copyBuffers.Put(buf)
			return
		}
		sent := 0
		if p.count(n); n > 0 && p.to.plain != nil {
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
	if err == nil && p.to.plain == nil { // after a replay
		p.copyBlocking()
		return
	}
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
func (p *pump) copyBlocking() {
	p.from.each(max(p.t.c.s.Limits.Idle/idleChecks, shortestCheck))
	small := make([]byte, smallSize)
	for buf := small; ; {
		n, err := p.from.Read(buf)
		if p.inspect && (n > 0 || !errors.Is(err, os.ErrDeadlineExceeded)) && p.divert(buf[:n], &n, &err) {
			return
		}
		if p.count(n); n > 0 {
			if err := p.write(buf[:n]); err != nil {
				p.end(true, err)
				return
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
			p.end(false, err)
			return
		}
	}
}

// end passes EOF on, or closes the tunnel after an error. writing reports that the error is
// the destination's.
func (p *pump) end(writing bool, err error) {
	if !writing && errors.Is(err, io.EOF) {
		if err = nil; p.t.halfClose() {
			writing, err = true, p.to.closeWrite()
		} else if p.to.secure != nil {
			_ = p.to.closeWrite() // without close_notify, the data would look truncated
		}
	}
	p.t.ended(writing == (p == &p.t.up), err)
}
