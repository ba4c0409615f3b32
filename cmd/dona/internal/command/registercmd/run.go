package registercmd

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/register"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/sharedenv"
	"github.com/dodona-project/dodona/cmd/internal/sdnotify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// crashTimeout is as long as dona rollout watch waits for a host.
const crashTimeout = 30 * time.Second

// missingCommandTimeout is shorter, because a person who mistyped the command may be waiting.
const missingCommandTimeout = 5 * time.Second

// containerTools publish a port through a process that the command does not start.
var containerTools = []string{"docker", "podman", "nerdctl"}

// RunCommand returns dona run.
func RunCommand(a *cliapp.App) *cobra.Command {
	var o options
	var checkListener bool
	cmd := &cobra.Command{
		Use:   "run SERVICE --variant VARIANT [flags] -- COMMAND...",
		Short: "Release a version: run one instance until it is retired or rolled back",
		Long: `Run COMMAND on a free port and register it once its health check passes. The
port is in $PORT, and replaces {port} in the arguments.

A service that this command creates has automatic rollouts: each new variant is
rolled out against the one that serves. When the variant is no longer required,
dona drains the endpoint and stops the command. It exits 0 if the variant was
retired, and 6 if it was rolled back. It does not restart the command.

With --mtls, dona accepts mTLS for the command, which should listen on 127.0.0.1.
If it listens on all addresses, dona closes its port with nftables, or stops it.
With --call, the command reaches another service through a local port.
With --worker, the command has no port, and starts when its version may take jobs.

$DONA_RUN_FLAGS has the flags that apply unless the command line sets them.`,
		Example: `  dona run web --variant v2 --health / --rehearse -- python3 -m http.server -b 127.0.0.1 {port} &
  dona rollout watch web --variant v2
  dona run web --variant v3 --test 'BASE_URL={url} pytest --junitxml={report}' -- ./server
  dona run pay --variant v1 --mtls --call ledger --call tcp:db -- node pay.js
  dona run mailer --variant v2 --worker --call tcp:queue -- python3 mailer.py`,
		Args: serviceAndCommand,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.applyDefaults(cmd.Flags(), a.Getenv(envflags.Run)); err != nil {
				return err
			}
			if o.Endpoint.Variant == "" || len(args) < 2 {
				return cliapp.Usagef("--variant and a command are required; see dona run --help")
			}
			if o.Endpoint.Worker {
				return o.runWorker(cmd.Context(), a, cmd.Flags(), args[0], args[1:])
			}
			if o.Endpoint.TCP && o.Endpoint.Rehearse {
				return cliapp.Usagef("--rehearse cannot be combined with --tcp, because a TCP service has no rollouts")
			}
			if err := cmp.Or(o.checkRehearsal(), o.sidecar.parse(true), o.tests.parse(a, cmd.Flags(), args[0], &o.Endpoint)); err != nil {
				return err
			}
			o.useTCPDefaults(cmd.Flags())
			target, err := a.HostAddress()
			if err != nil {
				return err
			}
			owned, err := openContainer(cmd.Context(), a, args[0], o.Endpoint.Variant)
			if err != nil { // not the version's fault, so no crash is reported
				return cliapp.Failf("REGISTER", "cannot prepare the container: %v", err)
			}
			o.Endpoint.Service = args[0]
			identityDir, _ := a.IdentityDir()
			place, err := o.chooseAddresses(cmd.Context(), target, identityDir)
			if err != nil {
				return err
			}
			defer place.release()
			if checkListener && !slices.Contains(containerTools, filepath.Base(args[1])) {
				o.OwnPort = place.pickedAppPort
			}
			expand := strings.NewReplacer("{port}", place.appPort).Replace
			for i := range args {
				args[i] = expand(args[i])
			}
			o.Health.URL = expand(o.Health.URL)
			o.Endpoint.AutoRollout, o.RefuseExposure = !o.Endpoint.TCP, !o.Endpoint.TCP
			if place.derived {
				o.Relocate = o.followAddress(target, place.guessed)
			}
			if err := o.complete(args[0]); err != nil {
				return err
			}
			command, err := o.chooseCommand(owned, args[1:])
			if err != nil {
				return err
			}
			if err := o.setCommand(command); err != nil {
				o.reportMissingCommand(cmd.Context(), a, err)
				return err
			}
			o.Command.Env, o.CrashTimeout = append(os.Environ(), "PORT="+place.appPort), crashTimeout
			o.Ready = sdnotify.Ready
			return o.run(cmd.Context(), a)
		},
	}
	o.addFlags(cmd.Flags(), "HOST, HOST:PORT or :PORT that clients connect to (default: the address that reaches the hosts, and a free port)")
	o.addSidecarFlags(cmd.Flags(), "with --mtls, the HOST:PORT on which the command listens (default: a free port on 127.0.0.1)")
	cmd.Flags().BoolVar(&checkListener, "check-listener", true, "if dona chose the port, register it only if the command's own processes listen on it")
	cmd.Flags().BoolVar(&o.Endpoint.Worker, "worker", false, "the command has no port, as a queue worker; it is healthy while it runs, --inspect is on, and --stop-timeout is 2m")
	o.addRehearsalFlags(cmd.Flags())
	o.tests.addFlag(cmd.Flags())
	cliapp.OptionalBool(cmd.Flags(), &o.Endpoint.Inspect, "inspect", "count the uncaught errors in the command's output, and set inspect for the service, so that Dodona also compares the JSON fields of responses")
	cmd.Flags().StringVar(&o.doneFile, "done-file", "", "file to create if the variant is retired or rolled back, so that a service manager can disable it")
	return cmd
}

// reportMissingCommand tells the hosts, so that a watch of the variant gets a result.
func (o *options) reportMissingCommand(ctx context.Context, a *cliapp.App, cause error) {
	ctx, cancel := context.WithTimeout(ctx, missingCommandTimeout)
	defer cancel()
	if accepts(ctx, o.Endpoint.Address) {
		return // the report would replace the endpoint that is there
	}
	if w, err := o.dial(ctx, a); err == nil { // cause matters more to the user than this error
		defer w.Close()
		register.ReportUnstartable(ctx, register.Config{Client: w.Client, Log: w.Log, Endpoint: o.Endpoint, CrashTimeout: crashTimeout}, cause)
	}
}

// run supervises the command until it exits or its variant is no longer required. The command
// starts without waiting for a host.
func (o *options) run(ctx context.Context, a *cliapp.App) error {
	w, err := o.dial(ctx, a)
	if err != nil {
		return err
	}
	defer w.Close()
	for _, warning := range o.warnings {
		w.Log.Warn(warning)
	}
	running, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	defer background(ctx, func(ctx context.Context) {
		if err := w.CheckHandshake(ctx, a); err != nil {
			stop(err)
		}
	})()
	done := func(verdict error) {
		defer stop(verdict)
		if o.doneFile == "" {
			return
		}
		if err := os.WriteFile(o.doneFile, nil, 0o600); err != nil {
			w.Log.Warn("cannot create --done-file", "error", err)
		}
	}
	observe := func(v *donav1.VariantStatus) { o.tests.observe(w.Log, v) }
	if o.Endpoint.Worker {
		observe = o.takeTurn(ctx, a, w, done)
	}
	if !o.Endpoint.TCP { // only an operator stops a database
		defer background(ctx, func(ctx context.Context) {
			logProgress := progress(w.Log, o.Endpoint.Rehearse, done)
			followVariant(ctx, a, w, o.Endpoint, func(v *donav1.VariantStatus) bool {
				observe(v)
				return logProgress(v)
			})
		})()
	}

	err = o.supervise(running, w, func(code int) int {
		if code == cliapp.ExitOK || code == cliapp.ExitRolledBack { // a service manager would not restart
			return cliapp.ExitFailed
		}
		return code
	})
	verdict, ok := errors.AsType[*cliapp.Error](context.Cause(running))
	switch {
	case !ok:
		return err
	case verdict.Exit == cliapp.ExitOK:
		w.Log.Info(verdict.Message)
		sdnotify.Ready() // systemd treats any exit before this as a failed start
		return nil
	case verdict.Exit == cliapp.ExitRolledBack:
		if warning := sharedenv.Warning(o.Endpoint.Service, o.Endpoint.Variant); warning != "" {
			w.Log.Warn(warning)
		}
	}
	return verdict
}

// background runs do until the returned function is called, which also waits for it.
func background(ctx context.Context, do func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		do(ctx)
	}()
	return func() {
		cancel()
		<-done
	}
}
