package socket

import (
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const socketFlags = unix.SOCK_NONBLOCK | unix.SOCK_CLOEXEC

// sockaddr is a struct sockaddr_in or sockaddr_in6.
type sockaddr [unix.SizeofSockaddrInet6]byte

func encode(a netip.AddrPort) (s sockaddr, family int) {
	family, offset := unix.AF_INET6, 8
	if a.Addr().Is4() {
		family, offset = unix.AF_INET, 4
	}
	binary.NativeEndian.PutUint16(s[:], uint16(family))
	binary.BigEndian.PutUint16(s[2:], a.Port())
	copy(s[offset:], a.Addr().AsSlice())
	return s, family
}

func (s *sockaddr) decode() netip.AddrPort {
	address := netip.AddrFrom16([16]byte(s[8:]))
	if binary.NativeEndian.Uint16(s[:]) == unix.AF_INET {
		address = netip.AddrFrom4([4]byte(s[4:]))
	}
	return netip.AddrPortFrom(address, binary.BigEndian.Uint16(s[2:]))
}

// noDelay disables Nagle's algorithm. Accepted sockets inherit it from their listener.
func noDelay(fd int) {
	on := int32(1)
	_, _, _ = syscall.RawSyscall6(unix.SYS_SETSOCKOPT, uintptr(fd), unix.IPPROTO_TCP, unix.TCP_NODELAY, uintptr(unsafe.Pointer(&on)), 4, 0)
}

// Dial connects to an address before the deadline, without TCP keepalive.
func Dial(ctx context.Context, to netip.AddrPort, deadline time.Time) (net.Conn, error) {
	address, family := encode(to)
	fd, err := syscall.Socket(family, unix.SOCK_STREAM|socketFlags, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	noDelay(fd)
	// Repeating the call returns the result of the first.
	connect := func() syscall.Errno {
		_, _, e := syscall.RawSyscall(unix.SYS_CONNECT, uintptr(fd), uintptr(unsafe.Pointer(&address)), uintptr(len(address)))
		return e
	}
	e := connect()
	c, err := register(fd, to)
	if err != nil {
		return nil, err
	}
	c.out.setDeadline(deadline)
	for ; ; e = connect() {
		switch e {
		case 0, syscall.EISCONN:
			c.out.set(0)
			return c, nil
		case syscall.EINPROGRESS, syscall.EINTR: // a nearby peer may have accepted already
		case syscall.EALREADY:
			err = c.out.wait(ctx.Done())
		default:
			err = os.NewSyscallError("connect", e)
		}
		if err != nil {
			break
		}
	}
	_ = c.Close()
	return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: c.RemoteAddr(), Err: err}
}

// duplicate registers a copy of a socket of package net. It returns nil if it cannot.
func duplicate(original syscall.Conn, remote netip.AddrPort) (c *Conn) {
	if raw, err := original.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			if copied, err := unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0); err == nil {
				c, _ = register(copied, remote)
			}
		})
	}
	return c
}

// Adopt replaces a TCP connection with a Conn. If it cannot, it returns conn.
func Adopt(conn net.Conn) net.Conn {
	if tcp, ok := conn.(*net.TCPConn); ok {
		remote, _ := tcp.RemoteAddr().(*net.TCPAddr)
		if c := duplicate(tcp, remote.AddrPort()); c != nil {
			_ = tcp.Close()
			return c
		}
	}
	return conn
}

// Listener replaces a TCP listener with one that returns Conns to one goroutine at a time.
// If it cannot, it returns l.
func Listener(l net.Listener) net.Listener {
	if tcp, ok := l.(*net.TCPListener); ok {
		if c := duplicate(tcp, netip.AddrPort{}); c != nil {
			noDelay(c.fd)
			_ = tcp.Close()
			return &listener{c, l.Addr()}
		}
	}
	return l
}

type listener struct {
	socket  *Conn
	address net.Addr
}

func (l *listener) Addr() net.Addr { return l.address }
func (l *listener) Close() error   { return l.socket.Close() }

func (l *listener) Accept() (net.Conn, error) {
	for l.socket.acquire() {
		var remote sockaddr
		size := uint32(len(remote))
		fd, _, e := syscall.RawSyscall6(unix.SYS_ACCEPT4, uintptr(l.socket.fd), uintptr(unsafe.Pointer(&remote)), uintptr(unsafe.Pointer(&size)), socketFlags, 0, 0)
		l.socket.mu.RUnlock()
		switch e {
		case 0:
			c, err := register(int(fd), remote.decode())
			if err != nil {
				return nil, err
			}
			c.readable.Store(true) // the request often arrives with the connection
			return c, nil
		case syscall.EAGAIN:
			_ = l.socket.in.wait(nil) // fails only once it is closed
		case syscall.EINTR, syscall.ECONNABORTED:
		default:
			return nil, os.NewSyscallError("accept", e)
		}
	}
	return nil, net.ErrClosed
}
