package redis

import (
	"errors"
	"net"
	"sync"
	"syscall"
	"time"
)

// With the default CallTimeout, a call gets timePerChunk more for each full chunk that it sends
// or receives: one second per MiB. Smaller calls, such as those that check the server, get none.
const (
	timeoutChunk = 64 << 10
	timePerChunk = time.Second / 16
)

func transferTime(bytes int) time.Duration { return time.Duration(bytes/timeoutChunk) * timePerChunk }

// extraTime is how much longer than usual a script with these arguments may take.
func (o *Options) extraTime(args []any) time.Duration {
	if !o.scaleTimeout {
		return 0
	}
	size := 0
	for _, arg := range args {
		switch arg := arg.(type) {
		case []byte:
			size += len(arg)
		case string:
			size += len(arg)
		}
	}
	return transferTime(size)
}

func isTimeout(err error) bool {
	var netErr net.Error
	return errors.As(err, &netErr) && netErr.Timeout()
}

// scaledConn postpones a call's deadlines by the transferTime of its request and response. The
// size of a response is not known in advance, so this cannot be done before the call.
type scaledConn struct {
	net.Conn

	mu                          sync.Mutex
	transferred                 int // bytes of the current call
	readDeadline, writeDeadline time.Time
}

// scaleDeadlines wraps c. The client library uses the descriptor of a TCP connection to detect
// that it was closed while idle, so that stays accessible.
func scaleDeadlines(c net.Conn) net.Conn {
	scaled := &scaledConn{Conn: c}
	if raw, ok := c.(syscall.Conn); ok {
		return scaledSocket{scaled, raw}
	}
	return scaled
}

type scaledSocket struct {
	*scaledConn
	raw syscall.Conn
}

func (s scaledSocket) SyscallConn() (syscall.RawConn, error) { return s.raw.SyscallConn() }

// SetWriteDeadline begins a call.
func (c *scaledConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.transferred, c.writeDeadline = 0, t
	return c.Conn.SetWriteDeadline(t)
}

func (c *scaledConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readDeadline = t
	return c.Conn.SetReadDeadline(c.postponed(t))
}

func (c *scaledConn) Write(p []byte) (int, error) {
	if err := c.count(len(p), &c.writeDeadline, c.Conn.SetWriteDeadline); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

func (c *scaledConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil {
		return n, err
	}
	return n, c.count(n, &c.readDeadline, c.Conn.SetReadDeadline)
}

// count adds n bytes to the call, and updates a deadline if they complete a chunk.
func (c *scaledConn) count(n int, deadline *time.Time, set func(time.Time) error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := transferTime(c.transferred)
	c.transferred += n
	if transferTime(c.transferred) == before {
		return nil
	}
	return set(c.postponed(*deadline))
}

func (c *scaledConn) postponed(deadline time.Time) time.Time {
	if deadline.IsZero() {
		return deadline
	}
	return deadline.Add(transferTime(c.transferred))
}
