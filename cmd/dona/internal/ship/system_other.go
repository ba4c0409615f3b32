//go:build !linux

package ship

import (
	"errors"
	"os"
)

// Open fails without systemd, so these are never called.

func openLocked(string, int) (*os.File, error) { return nil, errors.ErrUnsupported }
func freeSpace(*os.File) (int64, error)        { return 0, errors.ErrUnsupported }
func flush(*os.File) error                     { return errors.ErrUnsupported }
