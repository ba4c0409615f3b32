//go:build unix

package callcmd

import (
	"context"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/internal/process/childproc"
)

// forwarded are the signals that the command gets if they are sent to dona.
var forwarded = []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2}

// ignored are those that dona was started to ignore, as by nohup. Any handler would hide that.
var ignored = slices.DeleteFunc(slices.Clone(forwarded), func(s os.Signal) bool { return !signal.Ignored(s) })

// runCommand leaves the command in dona's process group, so that it shares the terminal and job
// control with the rest of a pipeline. It returns nil if the command has run.
func runCommand(ctx context.Context, command *exec.Cmd) error {
	signals := make(chan os.Signal, len(forwarded))
	for _, s := range forwarded {
		if slices.Contains(ignored, s) {
			signal.Ignore(s) // the command inherits that
		} else {
			signal.Notify(signals, s) // until dona exits, so that no signal prevents the final report
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	runtime.LockOSThread() // for the attributes
	defer runtime.UnlockOSThread()
	command.SysProcAttr = childproc.Attributes()
	command.SysProcAttr.Setpgid = false
	if err := command.Start(); err != nil {
		return startError(err)
	}
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		_ = command.Wait() // the result is in ProcessState
	}()
	var group groupWitness
	group.start()
	defer group.stop()
	for {
		select {
		case <-exited:
			return nil
		case s := <-signals:
			if !group.received(s) {
				_ = command.Process.Signal(s) // it may have exited
			}
		}
	}
}

// mirrorExit returns the command's exit code as a shell reports it. If a signal has killed the
// command, it kills dona too, because a shell continues its script after Ctrl-C otherwise. Go's
// runtime would ignore the signals that are not listed, or print its stacks.
func mirrorExit(state *os.ProcessState) int {
	status := state.Sys().(syscall.WaitStatus)
	if !status.Signaled() {
		return status.ExitStatus()
	}
	switch s := status.Signal(); s {
	case syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM, syscall.SIGKILL:
		signal.Reset(s)
		if syscall.Kill(os.Getpid(), s) == nil {
			time.Sleep(time.Second) // another thread may get the signal
		}
	}
	return 128 + int(status.Signal())
}
