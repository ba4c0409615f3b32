//go:build unix

package socket

import (
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Conn is a net.Conn for one reader and one writer at a time. Deadlines limit only waiting:
// an operation that can complete immediately does.
type Conn struct {
	mu     sync.RWMutex // read-locked while fd is in use, so that it cannot be reassigned
	fd     int
	closed atomic.Bool

	// These are hints, and harmless if set by a late event for an earlier user of fd.
	readable atomic.Bool // a read may succeed
	unsure   atomic.Bool // a short read does not drain it: EOF, an error or urgent data follows

	parked  atomic.Bool
	handler func()
	hangup  atomic.Pointer[func()]

	in, out waiter
	remote  netip.AddrPort
}

// OnReadable sets the function that Park arms. It runs on an event loop and must not block.
func (c *Conn) OnReadable(handler func()) { c.handler = handler }

// Park arranges one call of the handler when c becomes readable or is closed. If that has
// already happened, it returns false instead.
func (c *Conn) Park() bool {
	c.parked.Store(true)
	return !((c.readable.Load() || c.closed.Load()) && c.parked.Swap(false))
}

// acquire locks fd against Close. If it returns true, the caller must call mu.RUnlock.
func (c *Conn) acquire() bool {
	c.mu.RLock()
	if c.closed.Load() {
		c.mu.RUnlock()
		return false
	}
	return true
}

// AwaitReadable waits until a read may succeed.
func (c *Conn) AwaitReadable() error {
	for !c.readable.Load() && !c.closed.Load() {
		if err := c.in.wait(nil); err != nil {
			return err
		}
	}
	return nil
}

// TryRead reads without waiting. It returns 0 and nil if there is no data.
func (c *Conn) TryRead(p []byte) (int, error) {
	if !c.acquire() {
		return 0, net.ErrClosed
	}
	c.readable.Store(false)
	n, e := readNow(c.fd, p)
	c.mu.RUnlock()
	if e == 0 && n > 0 && n < len(p) && !c.unsure.Load() {
		return n, nil
	}
	return c.afterRead(n, e)
}

// afterRead interprets a read that drained the socket only if it would have blocked.
func (c *Conn) afterRead(n int, e syscall.Errno) (int, error) {
	if e == syscall.EAGAIN {
		return 0, nil
	}
	c.readable.Store(true)
	switch {
	case e == syscall.EINTR:
		return 0, nil
	case e != 0:
		return 0, os.NewSyscallError("read", e)
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}

func (c *Conn) Read(p []byte) (n int, err error) {
	for n == 0 && err == nil && len(p) > 0 {
		if err = c.AwaitReadable(); err == nil {
			n, err = c.TryRead(p)
		}
	}
	return n, err
}

// Drained is Quiet without the system call, so it misses data that is just arriving.
func (c *Conn) Drained() bool { return !c.readable.Load() && !c.closed.Load() }

// Quiet asks the kernel whether c is open and has nothing to read.
func (c *Conn) Quiet() bool {
	if !c.acquire() {
		return false
	}
	defer c.mu.RUnlock()
	return peekNow(c.fd) == syscall.EAGAIN
}

// TryWrite writes as much of p as is possible without waiting.
func (c *Conn) TryWrite(p []byte) (written int, err error) {
	if !c.acquire() {
		return 0, net.ErrClosed
	}
	defer c.mu.RUnlock()
	for written < len(p) {
		switch n, e := writeNow(c.fd, p[written:]); e {
		case 0:
			written += n
		case syscall.EINTR:
		case syscall.EAGAIN:
			return written, nil
		default:
			return written, os.NewSyscallError("write", e)
		}
	}
	return written, nil
}

func (c *Conn) Write(p []byte) (written int, err error) {
	for err == nil {
		var n int
		n, err = c.TryWrite(p[written:])
		if written += n; err != nil || written == len(p) {
			break
		}
		err = c.out.wait(nil)
	}
	return written, err
}

// Close closes the socket, interrupts waiting calls and runs a parked handler.
func (c *Conn) Close() error {
	if c.closed.Swap(true) {
		return net.ErrClosed
	}
	c.mu.Lock()
	release(c.fd)
	c.mu.Unlock()
	c.in.close()
	c.out.close()
	c.notifyHangup()
	if c.parked.Swap(false) {
		go c.handler() // the caller may hold locks that the handler needs
	}
	return nil
}

func (c *Conn) notifyHangup() {
	if notify := c.hangup.Load(); notify != nil {
		(*notify)()
	}
}

func (c *Conn) control(do func(fd int) error) error {
	if !c.acquire() {
		return net.ErrClosed
	}
	defer c.mu.RUnlock()
	return do(c.fd)
}

// CloseWrite shuts down the sending side.
func (c *Conn) CloseWrite() error { return c.control(shutdownNow) }

// SetLinger sets SO_LINGER. With 0, Close resets the connection.
func (c *Conn) SetLinger(seconds int) error {
	return c.control(func(fd int) error {
		return syscall.SetsockoptLinger(fd, syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1, Linger: int32(seconds)})
	})
}

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

// LocalAddr implements net.Conn. The address is empty once c is closed.
func (c *Conn) LocalAddr() net.Addr {
	local := &net.TCPAddr{}
	_ = c.control(func(fd int) error {
		address, err := syscall.Getsockname(fd)
		switch a := address.(type) {
		case *syscall.SockaddrInet4:
			local.IP, local.Port = a.Addr[:], a.Port
		case *syscall.SockaddrInet6:
			local.IP, local.Port = a.Addr[:], a.Port
		}
		return err
	})
	return local
}

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	c.in.setDeadline(t)
	return c.SetWriteDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.in.setDeadline(t)
	return nil
}

// SetReadTimeout sets the read deadline relative to now, without reading the wall clock.
func (c *Conn) SetReadTimeout(d time.Duration) { c.in.set(time.Since(epoch) + d) }

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	c.out.setDeadline(t)
	return nil
}

// SyscallConn implements syscall.Conn.
func (c *Conn) SyscallConn() (syscall.RawConn, error) { return rawConn{c}, nil }

type rawConn struct{ c *Conn }

func (r rawConn) Read(done func(fd uintptr) bool) error  { return r.until(&r.c.in, done) }
func (r rawConn) Write(done func(fd uintptr) bool) error { return r.until(&r.c.out, done) }

func (r rawConn) Control(do func(fd uintptr)) error {
	return r.c.control(func(fd int) error {
		do(uintptr(fd))
		return nil
	})
}

func (r rawConn) until(w *waiter, done func(fd uintptr) bool) error {
	for {
		finished := false
		if err := r.Control(func(fd uintptr) { finished = done(fd) }); err != nil || finished {
			return err
		}
		if err := w.wait(nil); err != nil {
			return err
		}
	}
}
