package socket

import (
	"errors"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	pipeSize   = 256 << 10
	bufferSize = 16 << 10
)

type pipe [2]int

// emptyPipes are kept for reuse.
var emptyPipes = make(chan pipe, 16)

func takePipe() (p pipe, ok bool) {
	select {
	case p = <-emptyPipes:
		return p, true
	default:
	}
	if unix.Pipe2(p[:], unix.O_CLOEXEC|unix.O_NONBLOCK) != nil {
		return p, false
	}
	_, _ = unix.FcntlInt(uintptr(p[0]), unix.F_SETPIPE_SZ, pipeSize) // a smaller one works too
	return p, true
}

func (p pipe) release(empty bool) {
	if empty {
		select {
		case emptyPipes <- p:
			return
		default:
		}
	}
	_ = unix.Close(p[0])
	_ = unix.Close(p[1])
}

func splice(to, from, most int) (int, syscall.Errno) {
	n, _, e := syscall.RawSyscall6(unix.SYS_SPLICE, uintptr(from), 0, uintptr(to), 0, uintptr(most), unix.SPLICE_F_NONBLOCK)
	return int(n), e
}

// Splice is a TryRead of up to most bytes followed by a Write, inside the kernel. writing
// reports that the error is the destination's.
func Splice(to, from *Conn, most int) (n int, writing bool, err error) {
	p, ok := takePipe()
	if !ok {
		return copyOnce(to, from, most)
	}
	pending := 0
	defer func() { p.release(pending == 0) }()
	if !from.acquire() {
		return 0, false, net.ErrClosed
	}
	from.readable.Store(false)
	pending, err = from.afterRead(splice(p[1], from.fd, min(most, pipeSize)))
	from.mu.RUnlock()
	var failed *os.SyscallError
	if pending == 0 && from.unsure.Load() && !errors.As(err, &failed) {
		return copyOnce(to, from, most) // splice does not get past urgent data
	}
	for pending > 0 && err == nil {
		if !to.acquire() {
			return n, true, net.ErrClosed
		}
		sent, e := splice(to.fd, p[0], pending)
		to.mu.RUnlock()
		switch e {
		case 0:
			n, pending = n+sent, pending-sent
		case syscall.EINTR:
		case syscall.EAGAIN:
			err = to.out.wait(nil)
		default:
			err = os.NewSyscallError("write", e)
		}
	}
	return n, pending > 0, err
}

func copyOnce(to, from *Conn, most int) (n int, writing bool, err error) {
	buf := make([]byte, min(most, bufferSize))
	if n, err = from.TryRead(buf); n == 0 {
		return 0, false, err
	}
	n, err = to.Write(buf[:n])
	return n, err != nil, err
}
