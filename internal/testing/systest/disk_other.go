//go:build !linux

package systest

import "errors"

func limitFileSize(int, bool) error { return errors.ErrUnsupported }

func mountTmpfs(string, string) (func() error, error) { return nil, errors.ErrUnsupported }
