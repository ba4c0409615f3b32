//go:build unix

package spawn

import (
	"os/exec"
	"syscall"

	"github.com/dodona-project/dodona/internal/process/childproc"
)

// detach keeps a terminal's Ctrl-C from reaching the child.
func detach(cmd *exec.Cmd) { cmd.SysProcAttr = childproc.Attributes() }

func killGroup(cmd *exec.Cmd) { childproc.SignalGroup(cmd.Process.Pid, syscall.SIGKILL) }

// interrupt ignores errors, which mean that the process has already exited.
func interrupt(cmd *exec.Cmd) { _ = cmd.Process.Signal(syscall.SIGTERM) }

// Kill is kill -9 of one process.
func Kill(pid int) error { return syscall.Kill(pid, syscall.SIGKILL) }
