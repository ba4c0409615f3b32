//go:build !(linux || darwin || freebsd || netbsd || openbsd || dragonfly || illumos)

package filelock

import (
	"errors"
	"os"
)

// Supported reports whether the system has flock.
const Supported = false

const exclusive, shared, nonBlocking = 0, 0, 0

func flock(*os.File, int) error { return errors.ErrUnsupported }
