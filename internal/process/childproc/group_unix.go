//go:build unix

package childproc

import (
	"os/exec"
	"strconv"
	"syscall"
)

// StopSignals are the signals that can stop a command, by name.
var StopSignals = map[string]syscall.Signal{
	"TERM": syscall.SIGTERM, "INT": syscall.SIGINT, "QUIT": syscall.SIGQUIT, "HUP": syscall.SIGHUP,
	"USR1": syscall.SIGUSR1, "USR2": syscall.SIGUSR2, "WINCH": syscall.SIGWINCH,
}

// TerminatedCode is the exit code of a command that does not handle Terminate.
func TerminatedCode(signal syscall.Signal) uint32 { return 128 + uint32(signal) }

// SignalGroup signals a process group, and reports whether it had a member. It ignores IDs below 2,
// which kill(2) would read as this process's own group or as every process.
func SignalGroup(pgid int, signal syscall.Signal) bool {
	return pgid > 1 && syscall.Kill(-pgid, signal) == nil
}

// guard starts a watchdog that kills the process group when its stdin closes, which
// happens however this process dies. A parent-death signal alone would miss worker
// processes, and macOS has none.
func guard(pgid int) (release func(), err error) {
	cmd := exec.Command("/bin/sh", "-c", `trap '' HUP INT TERM; read line; kill -s KILL -- "-$1"`, "dona-register-guard", strconv.Itoa(pgid))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if _, err := cmd.StdinPipe(); err != nil { // cmd keeps it open until Wait
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}, nil
}

// Terminate asks every process of the group to exit.
func (g *Group) Terminate(signal syscall.Signal) {
	SignalGroup(g.cmd.Process.Pid, signal)
	SignalGroup(g.cmd.Process.Pid, syscall.SIGCONT) // a stopped process cannot handle signals
}

// Kill kills the command and the rest of its group.
func (g *Group) Kill() {
	SignalGroup(g.cmd.Process.Pid, syscall.SIGKILL)
	_ = g.cmd.Process.Kill() // in case it left its group
}

// empty must be called only after the command itself has been reaped.
func (g *Group) empty() bool {
	for { // as PID 1 of a container, this process inherits the command's orphans
		if pid, _ := syscall.Wait4(-g.cmd.Process.Pid, nil, syscall.WNOHANG, nil); pid <= 0 {
			return !SignalGroup(g.cmd.Process.Pid, 0)
		}
	}
}
