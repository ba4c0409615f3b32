//go:build unix && !linux

package socket

import (
	"errors"
	"syscall"
)

// Splice requires Linux.
func Splice(_, _ *Conn, _ int) (n int, writing bool, err error) {
	return 0, false, errors.ErrUnsupported
}

func release(fd int) { _ = syscall.Close(fd) }
