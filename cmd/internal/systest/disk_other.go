//go:build !linux

package systest

import "errors"

func limitFileSize(int, bool) error { return errors.ErrUnsupported }
