package shipcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// An execution is one run of dona exec.
type execution struct {
	siteHost
	task   ship.Task
	worker string

	confirmed string // the stable version, as last verified
}

// ExecCommand returns dona exec.
func ExecCommand(a *cliapp.App) *cobra.Command {
	e := &execution{siteHost: siteHost{app: a}}
	cmd := &cobra.Command{
		Use:   "exec SERVICE [flags] -- COMMAND...",
		Short: "Run a command with the files or image and the settings of a site's stable version",
		Long: `Run COMMAND with the stable version's files or image, settings, user, network and volumes.
In an image, it replaces the entry point. Run it as root on a machine that dona setup has
prepared, as a console or from a crontab.

COMMAND gets the terminal or the standard streams, and the signals. No shell reads its
arguments. The exit code is that of COMMAND, or 128 plus the signal that killed it.`,
		Example: `  dona exec web -- python3 manage.py shell
  dona exec web --variant v2 -- sh -c 'ls "$HOME"'`,
		Args: func(cmd *cobra.Command, args []string) error {
			if dash := cmd.ArgsLenAtDash(); dash >= 0 {
				args = args[:dash]
			}
			if len(args) > 1 {
				return cliapp.Usagef("unexpected argument %s; put -- before the command", limits.Quote(args[1]))
			}
			return cliapp.Args("SERVICE")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			e.task.Args = args[1:]
			if err := e.check(cmd); err != nil {
				return err
			}
			if e.site, err = ship.Open(cmd.Context(), "dona exec", args[0], e.note); err != nil {
				return cliapp.Configf("%v", err)
			}
			e.selectHost()
			if e.worker != "" {
				return e.runWorker(cmd.Context())
			}
			return e.run(cmd.Context())
		},
	}
	f := cmd.Flags()
	f.StringVar(&e.task.Version, "variant", "", "`NAME` of another installed version to use")
	f.StringVar(&e.task.Container, "container", "", "`NAME` of an image's container, which replaces any other of that name (default: a random one)")
	f.StringVar(&e.worker, "worker", "", "instead of a command, keep the worker `NAME` running, as its unit from dona setup does")
	return cmd
}

func (e *execution) check(cmd *cobra.Command) error {
	if remote := firstSet(cmd.Flags(), remoteFlags...); remote != "" {
		return cliapp.Usagef("%s does not apply to dona exec; run it on the server, as in: ssh -t root@SERVER dona exec", remote)
	}
	if err := limits.Name(e.task.Version); err != nil && cmd.Flags().Changed("variant") {
		return cliapp.Usagef("--variant %v", err)
	}
	switch args := e.task.Args; {
	case e.worker != "" && (len(args) > 0 || e.task.Version+e.task.Container != ""):
		return cliapp.Usagef("--worker cannot be combined with a command, --variant or --container")
	case e.worker != "":
	case len(args) == 0, args[0] == "", args[0] == "-":
		return cliapp.Usagef("expected a command after --, as in: dona exec SERVICE -- sh")
	case strings.Contains(args[0], "="):
		return cliapp.Usagef("the command must start with a program; to set a variable, run: dona exec SERVICE -- env NAME=VALUE COMMAND")
	}
	return nil
}

func (e *execution) run(ctx context.Context) error {
	// A signal that arrives from here on either cancels ctx before the start, or is forwarded.
	signals := make(chan os.Signal, len(ship.ForwardedSignals))
	for _, s := range ship.ForwardedSignals {
		if !signal.Ignored(s) { // as under nohup
			signal.Notify(signals, s)
		}
	}
	defer signal.Stop(signals)
	if err := e.chooseVersion(ctx); err != nil {
		return execFailure(err)
	}
	p, err := e.site.StartTask(ctx, e.task)
	if err != nil {
		return execFailure(fmt.Errorf("cannot run the command in %s: %w", e.task.Version, err))
	}
	for {
		select {
		case s := <-signals:
			p.Signal(context.WithoutCancel(ctx), s.(syscall.Signal))
		case <-p.Done:
			return cliapp.ChildExit(p.ExitCode)
		}
	}
}

func execFailure(err error) error {
	if _, complete := errors.AsType[*cliapp.Error](err); complete {
		return err
	}
	return cliapp.Failf("EXEC", "%s", cliapp.OneLine(err))
}

func (e *execution) chooseVersion(ctx context.Context) (err error) {
	if e.task.Version == "" {
		if e.task.Version, err = e.stableOrLast(ctx); err != nil {
			return err
		}
	}
	installed, err := e.site.Versions()
	switch {
	case err != nil:
		return err
	case e.task.Version == "":
		return fmt.Errorf("%s has no stable version yet; ship one, or specify --variant", e.site.Service)
	case !slices.Contains(installed, e.task.Version):
		return fmt.Errorf("%s does not exist; this machine has: %s", e.site.Dir(e.task.Version), strings.Join(installed, ", "))
	}
	return nil
}

// stableOrLast keeps scheduled jobs working while the host is unavailable, as the site itself does.
func (e *execution) stableOrLast(ctx context.Context) (name string, err error) {
	err = e.app.WithHost(ctx, func(c *cliapp.Conn) (err error) {
		e.conn = c
		name, err = e.confirmStable()
		return err
	})
	if err == nil || ctx.Err() != nil {
		return name, err
	}
	name, _ = e.site.LastStable(ctx) // the host's error explains an empty name
	if name == "" {
		return "", err
	}
	e.app.Warnf("using %s, which was last known to be stable: %s", name, cliapp.OneLine(err))
	return name, nil
}

// confirmStable never returns a rejected version, which a service's status can still show for a
// moment after a rollback.
func (e *execution) confirmStable() (string, error) {
	name, err := e.stable()
	if err != nil || name == "" || name == e.confirmed {
		return name, err
	}
	switch v, err := e.status(name); {
	case err != nil:
		return "", err
	case render.Rejected(v):
		return "", nil
	}
	e.confirmed = name
	if err := e.site.RememberStable(name); err != nil {
		e.app.Warnf("%v", err)
	}
	return name, nil
}

func (e *execution) runWorker(ctx context.Context) error {
	w := e.site.Worker(e.worker)
	if w == nil {
		return cliapp.Configf("%s has no worker %s; add it with dona setup --worker", e.site.Service, limits.Quote(e.worker))
	}
	defer e.disconnect()
	e.site.RunWorker(ctx, *w, e.followStable)
	return nil
}

// followStable connects again after an error, which also loads a renewed identity.
func (e *execution) followStable(ctx context.Context) (name string, err error) {
	if e.conn == nil {
		if e.conn, err = e.app.Dial(ctx, nil); err != nil {
			return "", err
		}
	}
	if name, err = e.confirmStable(); err != nil {
		e.disconnect()
	}
	return name, err
}

func (e *execution) disconnect() {
	if e.conn != nil {
		e.conn.Close()
		e.conn = nil
	}
}
