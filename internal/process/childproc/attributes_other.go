//go:build unix && !linux

package childproc

import "syscall"

// Attributes gives a child its own process group.
func Attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
