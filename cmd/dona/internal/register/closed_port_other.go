//go:build !linux

package register

import "errors"

// closedPort never closes a port on this platform.
type closedPort struct{}

func (*closedPort) closeEarly(*Config) {}

func (*closedPort) close(*Config) error { return errors.New("that requires Linux") }

func (*closedPort) reopen() error { return nil }
