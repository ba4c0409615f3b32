package forward

import (
	"crypto/tls"
	"errors"
	"io"
	"math"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/internal/socket"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

// stream is a connection whose reads and writes have limits of time. One goroutine reads
// and one writes at a time; abort and Close are for any.
type stream struct {
	net.Conn
	plain  *socket.Conn // Conn itself, if the event loops drive it directly
	secure *secureConn  // Conn itself, if it is a client's TLS connection
	tcp    tcpConn      // what carries Conn, if that is TCP

	limit   time.Duration // of each read, or of all of them together
	aborted atomic.Bool
	whole   bool // all together, from the first one that waits
	armed   bool // with whole: the first one has been

	readBy, writeBy time.Time // the deadlines that are set
	writeLimit      time.Duration
	written         int64 // bytes, for the access log
}

func newStream(conn net.Conn, write time.Duration) *stream {
	s := &stream{Conn: conn, writeLimit: write}
	s.plain, _ = conn.(*socket.Conn)
	s.secure, _ = conn.(*secureConn)
	s.tcp = carrier(conn)
	return s
}

// tcpConn is a *socket.Conn or a *net.TCPConn.
type tcpConn interface {
	syscall.Conn
	SetLinger(seconds int) error
}

// carrier is the TCP connection below.
func carrier(conn net.Conn) tcpConn {
	switch c := conn.(type) {
	case tcpConn:
		return c
	case *tls.Conn:
		return carrier(c.NetConn())
	case *secureConn:
		return carrier(c.below.Conn)
	case *upstream.Early:
		return carrier(c.Conn)
	}
	return nil
}

// each gives every following read this long.
func (s *stream) each(limit time.Duration) { s.limit, s.whole = limit, false }

// together gives all following reads this long, counted from the first that happens.
func (s *stream) together(limit time.Duration) { s.limit, s.whole, s.armed = limit, true, false }

// due moves a deadline when it is more than an eighth off: to set one costs more than to
// look at the clock.
func due(at *time.Time, limit time.Duration, set func(time.Time) error) error {
	now := time.Now()
	if left := at.Sub(now); left <= limit && left >= limit-limit/8 {
		return nil
	}
	*at = now.Add(limit)
	return set(*at)
}

var errAborted = errors.New("request aborted")

// arm sets the read's deadline.
func (s *stream) arm() error {
	if s.limit <= 0 || s.whole && s.armed {
		return nil
	}
	s.armed = true
	if s.plain != nil {
		s.plain.SetReadTimeout(s.limit)
	} else if err := due(&s.readBy, s.limit, s.SetReadDeadline); err != nil {
		return err
	}
	if s.aborted.Load() { // after the deadline was set, or abort's would be overwritten
		return errAborted
	}
	return nil
}

func (s *stream) Read(p []byte) (int, error) {
	if err := s.arm(); err != nil {
		return 0, err
	}
	return s.Conn.Read(p)
}

func (s *stream) Write(p []byte) (n int, err error) {
	if s.plain != nil {
		n, err = s.plain.TryWrite(p) // usually all of it, without a deadline
	}
	if err == nil && n < len(p) {
		if err = due(&s.writeBy, s.writeLimit, s.SetWriteDeadline); err == nil {
			var more int
			more, err = s.Conn.Write(p[n:])
			n += more
		}
	}
	s.written += int64(n)
	return n, err
}

// noDeadline is none.
var noDeadline time.Time

// longAgo is a deadline that ends a read at once.
var longAgo = time.Unix(1, 0)

// abort ends the reads, for good.
func (s *stream) abort() {
	s.aborted.Store(true)
	_ = s.SetReadDeadline(longAgo)
}

func (s *stream) closeWrite() error {
	if half, ok := s.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return s.Conn.Close()
}

// linger closes the writing side and reads for a while, so that the answer is not lost to
// a reset when the client still sends.
func (s *stream) linger() {
	if s.closeWrite() != nil {
		return
	}
	_ = s.SetReadDeadline(time.Now().Add(lingerLimit))
	_, _ = io.CopyN(io.Discard, s.Conn, lingerBytes)
}

// reset closes so that the other side does not take it for an end.
func (s *stream) reset() {
	if s.tcp != nil {
		_ = s.tcp.SetLinger(0)
	}
	_ = s.Conn.Close()
}

// ReadFrom copies a body from another stream to this one, in the kernel where both are
// plain TCP. It is what wire.Copy uses for what is long.
func (s *stream) ReadFrom(r io.Reader) (int64, error) {
	left := int64(1<<63 - 1)
	limited, ok := r.(*io.LimitedReader)
	if ok {
		left, r = limited.N, limited.R
	}
	from, isStream := r.(*stream)
	if !isStream || s.plain == nil || from.plain == nil {
		return s.copyFrom(r, left)
	}
	var sum int64
	for sum < left {
		if err := from.arm(); err != nil {
			return sum, err
		}
		if err := from.plain.AwaitReadable(); err != nil {
			return sum, err
		}
		n, writing, err := s.splice(from, left-sum)
		if sum += int64(n); errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return sum, &wire.Broken{Writing: writing, Err: err}
		}
	}
	return sum, nil
}

// splice moves the data that has arrived at from. Both streams must be plain.
func (s *stream) splice(from *stream, most int64) (n int, writing bool, err error) {
	if err := due(&s.writeBy, s.writeLimit, s.SetWriteDeadline); err != nil {
		return 0, true, err
	}
	n, writing, err = socket.Splice(s.plain, from.plain, int(min(most, math.MaxInt32)))
	s.written += int64(n)
	return n, writing, err
}

const (
	copySize  = 16 << 10
	smallSize = 512
)

var copyBuffers = sync.Pool{New: func() any { return new([copySize]byte) }}

// copyFrom copies through a buffer.
func (s *stream) copyFrom(r io.Reader, left int64) (sum int64, err error) {
	buf := copyBuffers.Get().(*[copySize]byte)
	defer copyBuffers.Put(buf)
	for left > 0 {
		n, err := r.Read(buf[:min(left, copySize)])
		if n > 0 {
			if _, err := s.Write(buf[:n]); err != nil {
				return sum, &wire.Broken{Writing: true, Err: err}
			}
			sum, left = sum+int64(n), left-int64(n)
		}
		if errors.Is(err, io.EOF) {
			return sum, nil
		}
		if err != nil {
			return sum, &wire.Broken{Err: err}
		}
	}
	return sum, nil
}

// quiet reports whether an idle connection is open and has nothing to read, which it
// should not have.
func (s *stream) quiet() bool {
	if s.plain != nil {
		return s.plain.Quiet()
	}
	if s.tcp == nil {
		return true
	}
	raw, err := s.tcp.SyscallConn()
	if err != nil {
		return false
	}
	quiet := false
	err = raw.Control(func(fd uintptr) { quiet = nothingToRead(int(fd)) })
	return err == nil && quiet
}

// staysQuiet waits until a deadline and reports whether the connection stayed open and idle.
func (s *stream) staysQuiet(until time.Time) bool {
	s.readBy = until
	if s.SetReadDeadline(until) != nil {
		return false
	}
	_, err := s.Conn.Read(make([]byte, 1))
	s.readBy = noDeadline
	return errors.Is(err, os.ErrDeadlineExceeded) && s.SetReadDeadline(noDeadline) == nil
}
