//go:build linux || darwin || freebsd || netbsd || openbsd || dragonfly || illumos

package filelock

import (
	"errors"
	"os"
	"syscall"
)

// Supported reports whether the system has flock.
const Supported = true

const exclusive, shared, nonBlocking = syscall.LOCK_EX, syscall.LOCK_SH, syscall.LOCK_NB

func flock(f *os.File, how int) error {
	for {
		switch err := syscall.Flock(int(f.Fd()), how); {
		case errors.Is(err, syscall.EWOULDBLOCK):
			return ErrLocked
		case !errors.Is(err, syscall.EINTR):
			return err
		}
	}
}
