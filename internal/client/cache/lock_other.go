//go:build !(linux || darwin || freebsd || netbsd || openbsd || dragonfly)

package cache

import (
	"errors"
	"os"
)

const canLock = false

func tryLock(*os.File) error { return errors.ErrUnsupported }

// lock does nothing where folders cannot be locked: of two that save at the same
// time the older version may stay, until the next is saved.
func lock(string) (unlock func()) { return func() {} }
