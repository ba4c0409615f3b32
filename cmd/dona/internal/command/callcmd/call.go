// Package callcmd implements dona call, which opens the local ports of package sidecar for a job or
// a person, and registers nothing. Package cli adds it to the command tree.
package callcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/workload"
	"github.com/dodona-project/dodona/cmd/dona/internal/proxy"
	"github.com/dodona-project/dodona/cmd/dona/internal/sidecar"
	"github.com/dodona-project/dodona/cmd/internal/sdnotify"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/tunnel"
	"github.com/dodona-project/dodona/sdk/dona"
)

// These exit codes are those of env and docker run. Few commands use them for their own results.
const (
	exitNotStarted    = 125
	exitNotExecutable = 126
	exitNotFound      = 127
)

const (
	probeTimeout    = 10 * time.Second // for a request to --ready-listen
	deliveryTimeout = 30 * time.Second // for the last data of a command, if its server reads slowly
)

type options struct {
	sidecar.CallOptions
	enroll               workload.TokenFlags
	caller, region, zone string
	readyAddress         string
	command              []string // may be empty
}

// Command returns dona call.
func Command(a *cliapp.App) *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   "call [tcp:]SERVICE[=ADDR]... [flags] [-- COMMAND...]",
		Short: "Run a job or a client that calls services through local ports",
		Long: `Open a local port for each SERVICE, wait until all have a route, and run COMMAND.
A service named db is at $DB_HOST and $DB_PORT, at $DB_ADDR and, without tcp:, at
$DB_URL. ADDR is a fixed [HOST:]PORT or the path of a Unix socket.

Nothing is registered. The command keeps its standard streams, terminal, signals
and exit code. If access is denied, a service is unknown, or there is no route
within --timeout, dona exits 125 and does not start the command.

With a person's identity, such as person/alice or admin/bob, each service's sharing
rule must name that person, and the access is audited.

Without a command, the ports stay open until SIGINT or SIGTERM.`,
		Example: `  dona call tcp:db -- sh -c 'pg_dump -h $DB_HOST -p $DB_PORT shop' >shop.sql
  dona call pay -- sh -c 'curl -f $PAY_URL/settle'
  dona call tcp:db=5432 pay=8001 --ready-listen :9901`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.parse(args, cmd.ArgsLenAtDash()); err != nil {
				return err
			}
			if len(o.command) == 0 {
				return o.keepOpen(cmd.Context(), a)
			}
			return o.runJob(cmd.Context(), a)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.region, "region", "", "region of the calls")
	f.StringVar(&o.zone, "zone", "", "zone of the calls (default $DONA_ZONE)")
	f.StringVar(&o.caller, "caller", "", "name of the calling service, unless the identity has one")
	f.StringVar(&o.readyAddress, "ready-listen", "", "without a command: [HOST]:PORT that opens for HTTP and TCP probes once every service has a route")
	f.DurationVar(&o.DeadPeerTimeout, "dead-peer-timeout", tunnel.DefaultDeadPeerTimeout, "reset a connection to a tcp: service when the other machine has not responded for this long")
	o.enroll.AddRecovery(f)
	return cmd
}

func (o *options) parse(args []string, dash int) error {
	o.Texts = args
	if dash >= 0 {
		o.Texts, o.command = args[:dash], args[dash:]
	}
	switch {
	case len(o.Texts) == 0:
		return cliapp.Usagef("expected a service to call; see dona call --help")
	case dash == len(args):
		return cliapp.Usagef("expected a command after --")
	case dash >= 0 && o.readyAddress != "":
		return cliapp.Usagef("--ready-listen cannot be combined with a command, which starts only when the ports are ready")
	}
	if _, _, err := net.SplitHostPort(o.readyAddress); err != nil && o.readyAddress != "" {
		return cliapp.Usagef("--ready-listen must be [HOST]:PORT, such as :9901, got %s", limits.Quote(o.readyAddress))
	}
	for _, flag := range [][2]string{{"region", o.region}, {"zone", o.zone}, {"caller", o.caller}} {
		if err := limits.OptionalName(flag[1]); err != nil {
			return cliapp.Usagef("--%s %v", flag[0], err)
		}
	}
	if err := o.Parse("dona call", dash >= 0); err != nil {
		return cliapp.Usagef("%v", err)
	}
	return nil
}

// dial creates the client without waiting for a host. The default disk cache lets a job start without one.
func (o *options) dial(ctx context.Context, a *cliapp.App) (*workload.Workload, error) {
	options := workload.Options{Caller: o.caller, People: true, Region: o.region, Enroll: o.enroll, Cache: dona.WithCacheDir("")}
	zone := dona.WithZone(cmp.Or(o.zone, a.Getenv("DONA_ZONE")))
	return workload.Dial(ctx, a, options, zone, dona.WithStreamGrace(sidecar.StreamGrace))
}

func (o *options) openPorts(ctx context.Context, w *workload.Workload) (*sidecar.Sidecar, error) {
	config := sidecar.Config{Client: w.Client, Calls: o.Calls, DeadPeerTimeout: o.DeadPeerTimeout, Log: w.Log}
	if len(o.command) > 0 {
		config.DeliveryTimeout = deliveryTimeout
	}
	ports, err := sidecar.Open(config)
	if err != nil {
		return nil, cliapp.Failf("CALL", "cannot open the port of %v", err)
	}
	proxy.TuneGC(context.WithoutCancel(ctx), 0)
	return ports, nil
}

// runJob returns the command's result once its last data and the final report have been sent.
func (o *options) runJob(ctx context.Context, a *cliapp.App) error {
	if _, err := exec.LookPath(o.command[0]); err != nil {
		return startError(err)
	}
	command := exec.Command(o.command[0], o.command[1:]...)
	command.Stdin, command.Stdout, command.Stderr = a.Stdin, a.Stdout, a.Stderr // before dial replaces them with queues
	a.LogLevel = slog.LevelWarn
	if err := o.runWithPorts(ctx, a, command); err != nil {
		return err
	}
	a.CloseQueues()
	if code := mirrorExit(command.ProcessState); code != cliapp.ExitOK {
		return cliapp.ChildExit(code)
	}
	return nil
}

// runWithPorts returns nil if the command has run, whatever its result.
func (o *options) runWithPorts(ctx context.Context, a *cliapp.App, command *exec.Cmd) error {
	w, err := o.dial(ctx, a)
	if err != nil {
		return notStarted(err)
	}
	defer w.Close()
	if err := awaitRoutes(ctx, a, w, o.Calls, false); err != nil {
		return notStarted(err)
	}
	ports, err := o.openPorts(ctx, w)
	if err != nil {
		return notStarted(err)
	}
	defer closeUnlessInterrupted(ports)
	command.Env = append(command.Environ(), ports.Variables()...)
	return runCommand(ctx, command)
}

// closeUnlessInterrupted lets a further signal end the wait for the command's last data.
func closeUnlessInterrupted(ports *sidecar.Sidecar) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	go func() {
		defer stop()
		ports.Close()
	}()
	<-ctx.Done()
}

// keepOpen serves each port from the start, so that a service without a route does not block the others.
func (o *options) keepOpen(ctx context.Context, a *cliapp.App) error {
	w, err := o.dial(ctx, a)
	if err != nil {
		return err
	}
	defer w.Close()
	ports, err := o.openPorts(ctx, w)
	if err != nil {
		return err
	}
	defer ports.Close()
	if err := awaitRoutes(ctx, a, w, o.Calls, true); err != nil {
		return err
	}
	if o.readyAddress != "" {
		l, err := net.Listen("tcp", o.readyAddress)
		if err != nil {
			return cliapp.Failf("CALL", "--ready-listen: %v", err)
		}
		probes := &http.Server{Handler: http.HandlerFunc(respondReady), ReadTimeout: probeTimeout}
		defer func() { _ = probes.Close() }()
		go func() { _ = probes.Serve(l) }() // it returns when it is closed
	}
	w.Log.Info("ready; every service has a route")
	sdnotify.Ready()
	<-ctx.Done()
	return nil
}

func respondReady(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprintln(w, "ready") }

// notStarted gives a failure of dona an exit code that a script can tell from the command's.
func notStarted(err error) error {
	if own, ok := errors.AsType[*cliapp.Error](err); ok && own.Exit != cliapp.ExitUsage {
		own.Exit = exitNotStarted
	}
	return err
}

func startError(err error) error {
	code := exitNotExecutable
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		code = exitNotFound
	}
	return &cliapp.Error{Exit: code, Kind: "COMMAND", Message: "cannot run the command: " + err.Error()}
}
