//go:build unix

package cliapp

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// IgnoreBrokenPipe makes a write to a closed pipe return an error instead of killing the
// process, so that the program chooses the exit code.
func IgnoreBrokenPipe() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

// WaitStdoutClosed returns true when the reader of stdout has exited, or false when ctx is done.
// A command that rarely writes would otherwise notice only at its next write.
func WaitStdoutClosed(ctx context.Context) bool {
	const pollMillis = 200 // between checks of ctx
	for ctx.Err() == nil {
		stdout := []unix.PollFd{{Fd: int32(syscall.Stdout)}} // errors are always polled for
		if _, err := unix.Poll(stdout, pollMillis); err != nil && !errors.Is(err, unix.EINTR) {
			return false
		}
		if stdout[0].Revents != 0 {
			return stdout[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
		}
	}
	return false
}
