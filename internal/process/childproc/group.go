// Package childproc runs child processes in their own process groups, so that none of their
// descendants is left behind, and reads their output to the end. Plugins, check commands,
// applications under dona run and the processes of demos and tests all use it.
package childproc

import (
	"log/slog"
	"os/exec"
	"runtime"
)

// A Group is a command's process and its descendants.
type Group struct {
	cmd     *exec.Cmd
	exited  chan struct{}
	unguard func()
}

// Start runs cmd in its own process group, where a terminal's Ctrl-C does not
// reach it, and arranges for the group to be killed if this process dies.
func Start(cmd *exec.Cmd, log *slog.Logger) (*Group, error) {
	g := &Group{cmd: cmd, exited: make(chan struct{})}
	cmd.SysProcAttr = Attributes()
	started := make(chan error)
	go func() {
		// Linux sends the parent-death signal when the starting thread exits.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer close(g.exited)
		if err := cmd.Start(); err != nil {
			started <- err
			return
		}
		var err error
		if g.unguard, err = guard(cmd.Process.Pid); err != nil {
			log.Warn("the command's subprocesses may keep running if dona is killed", "error", err)
		}
		started <- nil
		_ = cmd.Wait() // the result is in cmd.ProcessState
	}()
	return g, <-started
}

// Exited is closed once the command has exited and its ProcessState is set.
func (g *Group) Exited() <-chan struct{} { return g.exited }

// Gone reports whether the command and the rest of its group have exited.
func (g *Group) Gone() bool {
	select {
	case <-g.exited:
		return g.empty()
	default:
		return false
	}
}

// Close waits for the command to exit and releases the guard.
func (g *Group) Close() {
	<-g.exited
	if g.unguard != nil {
		g.unguard()
	}
}
