// Package wire reads and writes HTTP/1.1 messages for the gateway's package forward and for
// dona proxy. To prevent request smuggling, it parses heads strictly and reframes bodies as it
// streams them.
//
// Lines must end in CRLF and contain no folding, space before a colon or control character. A
// message may have one Content-Length or one chunked Transfer-Encoding, never both. A
// violation is a [*Malformed] and closes the connection, because the start of the next message
// is unknown. Responses with invalid but unambiguous syntax are repaired instead.
//
// Heads are slices of the [Reader]'s buffer and are valid until its next read.
package wire

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"
)

// MaxHead is the most bytes of a message's head, start line and fields together.
const MaxHead = 64 << 10

// bufferSize is what a Reader begins with, and a Writer has.
const bufferSize = 4 << 10

// ErrHeadTooLong ends a head that has more bytes or fields than are read.
var ErrHeadTooLong = fmt.Errorf("header section exceeds %d bytes or %d fields", MaxHead, maxFields)

// Malformed is why a message is not read as HTTP/1.1.
type Malformed struct{ Why string }

func (m *Malformed) Error() string { return m.Why }

func malformed(format string, args ...any) error {
	return &Malformed{Why: fmt.Sprintf(format, args...)}
}

// Reader reads messages off one connection. The zero value is to be Reset. One goroutine
// uses it at a time.
type Reader struct {
	src  io.Reader
	buf  []byte
	r, w int // buf[r:w] is not consumed

	response bool // the current message is a response
	bareLF   bool // its head has a line without CR
}

var readerBuffers = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// Reset makes the Reader read from src, with nothing buffered.
func (b *Reader) Reset(src io.Reader) { b.src, b.r, b.w = src, 0, 0 }

// Release gives the buffer back. What was buffered is gone, and heads that were read are
// not valid any more.
func (b *Reader) Release() {
	if len(b.buf) == bufferSize {
		readerBuffers.Put((*[bufferSize]byte)(b.buf))
	}
	b.buf, b.r, b.w = nil, 0, 0
}

// Buffered is what was read and not consumed. It is valid until the next read.
func (b *Reader) Buffered() []byte { return b.buf[b.r:b.w] }

// Discard consumes n buffered bytes.
func (b *Reader) Discard(n int) { b.r += n }

// Await reads until at least one byte is buffered. io.EOF is the end of the connection.
func (b *Reader) Await() error {
	if b.r < b.w {
		return nil
	}
	return b.fill()
}

// Read returns buffered bytes, or else reads from the connection.
func (b *Reader) Read(p []byte) (int, error) {
	if b.r == b.w && len(p) >= bufferSize {
		return b.src.Read(p)
	}
	if err := b.Await(); err != nil {
		return 0, err
	}
	n := copy(p, b.Buffered())
	b.r += n
	return n, nil
}

// fill reads once, and makes room before: by moving what there is to the front, and
// by a larger buffer when that is full.
func (b *Reader) fill() error {
	switch {
	case b.buf == nil:
		if src, ok := b.src.(interface{ AwaitReadable() error }); ok { // wait without a buffer
			if err := src.AwaitReadable(); err != nil {
				return err
			}
		}
		b.buf = readerBuffers.Get().(*[bufferSize]byte)[:]
	case b.r == b.w:
		b.r, b.w = 0, 0
	case b.w == len(b.buf) && b.r > 0:
		b.w, b.r = copy(b.buf, b.buf[b.r:b.w]), 0
	case b.w == len(b.buf):
		larger := make([]byte, 2*len(b.buf))
		copy(larger, b.buf)
		if len(b.buf) == bufferSize {
			readerBuffers.Put((*[bufferSize]byte)(b.buf))
		}
		b.buf = larger
	}
	for range 100 {
		n, err := b.src.Read(b.buf[b.w:])
		b.w += n
		if n > 0 {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return io.ErrNoProgress
}

// shrink lets a buffer go that grew for a long head.
func (b *Reader) shrink() {
	if len(b.buf) > bufferSize && b.r == b.w {
		b.buf, b.r, b.w = nil, 0, 0
	}
}

// head returns the next head with the empty line at its end, consumed. One empty
// line before it is skipped.
func (b *Reader) head(response bool) ([]byte, error) {
	b.response, b.bareLF = response, false
	lead := true
	b.shrink()
	scanned, line := 0, 0
	for {
		data := b.buf[b.r:b.w]
		if len(data) > 0 && !isToken(data[0]) && data[0] != '\r' && data[0] != '\n' {
			return nil, malformed("not an HTTP message: begins with byte %#02x", data[0])
		}
		for {
			i := bytes.IndexByte(data[scanned:], '\n')
			if i < 0 {
				scanned = len(data)
				break
			}
			end := scanned + i
			empty := end-line == 1
			if end == 0 || data[end-1] != '\r' {
				if !response {
					return nil, malformed("bare LF in header section")
				}
				b.bareLF, empty = true, end == line
			}
			scanned, line = end+1, end+1
			if !empty {
				continue
			}
			if end > 1 {
				if end+1 > MaxHead {
					return nil, ErrHeadTooLong
				}
				b.r += end + 1
				return data[:end+1], nil
			}
			if !lead {
				return nil, malformed("the message begins with an empty line")
			}
			lead = false
			b.r += end + 1
			data = data[end+1:]
			scanned, line = 0, 0
		}
		if len(data) > MaxHead {
			return nil, ErrHeadTooLong
		}
		if err := b.fill(); err != nil {
			if errors.Is(err, io.EOF) && b.r < b.w {
				err = io.ErrUnexpectedEOF
			}
			return nil, err
		}
	}
}
