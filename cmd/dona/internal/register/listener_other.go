//go:build !linux

package register

// foreignListener cannot tell on this platform.
func foreignListener(port, pid int) bool { return false }
