//go:build unix && (!linux || race)

package socket

import (
	"errors"
	"syscall"
)

// The race detector learns from package syscall that who reads bytes comes after who
// wrote them.

func readNow(fd int, p []byte) (int, syscall.Errno) { return now(syscall.Read(fd, p)) }

func writeNow(fd int, p []byte) (int, syscall.Errno) { return now(syscall.Write(fd, p)) }

func peekNow(fd int) syscall.Errno {
	n, _, err := syscall.Recvfrom(fd, make([]byte, 1), syscall.MSG_PEEK)
	_, e := now(n, err)
	return e
}

func shutdownNow(fd int) error { return syscall.Shutdown(fd, syscall.SHUT_WR) }

func now(n int, err error) (int, syscall.Errno) {
	var e syscall.Errno
	if err != nil && !errors.As(err, &e) {
		e = syscall.EIO
	}
	return n, e
}
