package childproc

import "syscall"

// Attributes gives a child its own process group. The kernel kills the child when the thread that
// started it exits, so start it from a locked thread. This works without the shell that guard needs.
func Attributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
