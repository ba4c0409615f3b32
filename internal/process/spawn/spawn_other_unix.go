//go:build unix && !linux

package spawn

import "syscall"

// ParentOf is unknown here.
func ParentOf(int) int { return 0 }

// Alive reports whether a process runs.
func Alive(pid int) bool { return syscall.Kill(pid, 0) == nil }
