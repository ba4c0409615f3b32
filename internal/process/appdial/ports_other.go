//go:build !linux

package appdial

import "syscall"

func sharePorts(_, _ string, _ syscall.RawConn) error { return nil }
