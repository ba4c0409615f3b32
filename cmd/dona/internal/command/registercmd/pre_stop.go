package registercmd

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/process/childproc"
)

// preStopSignal is 0 on Windows.
var preStopSignal = childproc.StopSignals["USR1"]

// PreStopCommand returns dona pre-stop, which stands in for kill in an image without a shell.
func PreStopCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "pre-stop",
		Short: "Drain the dona register of this container, as its Kubernetes preStop hook",
		Long: `Send SIGUSR1 to the dona register that is this container's main process. It drains
its endpoint, and keeps the ports of --call open until SIGTERM. A native sidecar
gets SIGTERM only after the application has exited, which is too late to drain.`,
		Example: "  dona pre-stop",
		Args:    cliapp.Args(),
		RunE: func(*cobra.Command, []string) error {
			line, _ := os.ReadFile("/proc/1/cmdline") // it is empty after an error
			program, arguments, _ := strings.Cut(string(line), "\x00")
			if filepath.Base(program) != "dona" || !strings.HasPrefix(arguments, "register\x00") {
				return cliapp.Usagef("process 1 is not dona register; run this in the sidecar's container, without shareProcessNamespace")
			}
			sidecar, err := os.FindProcess(1)
			if err == nil {
				err = sidecar.Signal(preStopSignal)
			}
			if err != nil {
				return cliapp.Failf("REGISTER", "cannot signal dona register: %v", err)
			}
			return nil
		},
	}
}

// watchPreStop turns preStopSignal into a first stop signal. After that, the returned function waits
// for a real one, which means that the application has exited, and so skips all remaining waits.
func watchPreStop(stop chan<- os.Signal) (awaitStop func()) {
	hook := make(chan os.Signal, 1)
	signal.Notify(hook, preStopSignal)
	begun := make(chan context.Context, 1)
	go func() {
		<-hook
		stopped, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		defer cancel()
		begun <- stopped
		stop <- syscall.SIGTERM
		<-stopped.Done()
		stop <- syscall.SIGTERM // the signal itself skips the drain, and this skips the linger
	}()
	return func() {
		select {
		case stopped := <-begun:
			<-stopped.Done()
		default:
		}
	}
}
