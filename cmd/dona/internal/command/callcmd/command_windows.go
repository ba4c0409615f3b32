package callcmd

import (
	"context"
	"os"
	"os/exec"
	"os/signal"
)

// runCommand returns nil if the command has run. The console sends Ctrl-C to the command itself.
func runCommand(ctx context.Context, command *exec.Cmd) error {
	signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	if err := ctx.Err(); err != nil {
		return err
	}
	err := command.Run()
	if command.ProcessState == nil {
		return startError(err)
	}
	return nil
}

func mirrorExit(state *os.ProcessState) int { return state.ExitCode() }
