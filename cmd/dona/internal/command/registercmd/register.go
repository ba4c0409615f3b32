// Package registercmd implements dona register and dona run, which configure and run package
// register. Package cli adds them to the command tree.
package registercmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/workload"
	"github.com/dodona-project/dodona/cmd/dona/internal/register"
	"github.com/dodona-project/dodona/cmd/dona/internal/sidecar"
	"github.com/dodona-project/dodona/internal/process/childproc"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/sdk/dona"
)

// Command returns dona register.
func Command(a *cliapp.App) *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   "register SERVICE --variant VARIANT --address HOST:PORT [flags] [-- COMMAND...]",
		Short: "Keep an application registered while it is healthy, and optionally run it",
		Long: `Register an address as an endpoint of SERVICE once its health check passes,
and withdraw it while the check fails.

With a COMMAND, dona also runs the application and forwards SIGHUP to it. If it
exits unexpectedly, dona reports a crash and exits with the same code.

On SIGINT or SIGTERM, dona waits until clients have stopped using the endpoint
and then stops the command. Each further signal skips the current wait.

With --mtls, dona accepts mTLS on --address, and forwards to --app-address.`,
		Example: `  dona register web --variant v1 --address 127.0.0.1:8081 -- python3 -m http.server -b 127.0.0.1 8081
  dona register db --variant v1 --tcp --mtls --address 10.0.0.5:15432 --app-address 127.0.0.1:5432`,
		Args: serviceAndCommand,
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.Endpoint.Variant == "" || o.Endpoint.Address == "" {
				return cliapp.Usagef("--variant and --address are required; see dona register --help")
			}
			o.useTCPDefaults(cmd.Flags())
			if err := cmp.Or(o.sidecar.parse(len(args) > 1), o.complete(args[0]), o.setCommand(args[1:])); err != nil {
				return err
			}
			ctx := cmd.Context()
			w, err := o.dial(ctx, a)
			if err != nil {
				return err
			}
			defer w.Close()
			if err := w.CheckHandshake(ctx, a); err != nil {
				return err
			}
			return o.supervise(ctx, w, func(code int) int { return code })
		},
	}
	o.addFlags(cmd.Flags(), "HOST:PORT that clients connect to")
	o.addSidecarFlags(cmd.Flags(), "HOST:PORT on this machine on which the application listens (required with --mtls)")
	return cmd
}

// serviceAndCommand validates SERVICE [-- COMMAND...].
func serviceAndCommand(cmd *cobra.Command, args []string) error {
	switch dash := cmd.ArgsLenAtDash(); {
	case dash == len(args):
		return cliapp.Usagef("expected a command after --")
	case dash >= 0:
		args = args[:dash]
	case len(args) > 1:
		return cliapp.Usagef("unexpected argument %s; put -- before the command to run", limits.Quote(args[1]))
	}
	return cliapp.Args("SERVICE")(cmd, args)
}

// options are the flags that dona register and dona run share.
type options struct {
	register.Config
	enroll              workload.TokenFlags
	sidecar             sidecarFlags
	tests               ownTests // only dona run
	labels              []string
	release, stopSignal string
	doneFile            string   // only dona run
	warnings            []string // about its command
}

func (o *options) addFlags(f *pflag.FlagSet, addressUsage string) {
	o.enroll.AddRecovery(f)
	f.StringVar(&o.Endpoint.Variant, "variant", "", "variant (version) that the application serves")
	f.StringVar(&o.Endpoint.Address, "address", "", addressUsage)
	f.StringVar(&o.Endpoint.ID, "id", "", "endpoint ID, unique within the service (default: derived from the address or, with --tcp in a pod, from the pod's name)")
	f.BoolVar(&o.Endpoint.Replica, "replica", false, "with --tcp: the application is a replica, which never becomes the first primary")
	f.StringVar(&o.Endpoint.Region, "region", "", "region of the endpoint, and of its calls")
	f.StringVar(&o.Endpoint.Zone, "zone", "", "zone of the endpoint, and of its calls")
	f.StringVar(&o.release, "release", "", "number or ID of the release that the application runs, for deployments")
	f.StringArrayVar(&o.labels, "label", nil, "label for strategy plugins, as `KEY=VALUE`; repeatable up to 32 times")
	f.Uint32Var(&o.Endpoint.Capacity, "capacity", 0, "concurrent requests that the application can serve (default: unknown)")
	f.StringVar(&o.Health.URL, "health", "", "URL, or path on the address, that must return 2xx or 3xx (default: TCP connect)")
	f.StringVar(&o.Health.Host, "health-host", "", "Host header and TLS server name of the health check")
	f.DurationVar(&o.Health.Interval, "health-interval", time.Second, "time between health checks")
	f.DurationVar(&o.Health.Timeout, "health-timeout", 2*time.Second, "timeout of one health check")
	f.IntVar(&o.Health.Failures, "health-failures", 3, "consecutive failed checks before the endpoint is withdrawn")
	f.DurationVar(&o.DrainTimeout, "drain-timeout", 30*time.Second, "how long to wait for clients to finish their calls; 3s with --tcp")
	f.DurationVar(&o.LastDrainTimeout, "last-drain-timeout", 0, "shorter --drain-timeout if no other endpoint can serve (default: none)")
	f.StringVar(&o.stopSignal, "stop-signal", "TERM", "signal that stops the command: TERM, INT, QUIT, HUP, USR1, USR2 or WINCH; only TERM on Windows")
	f.DurationVar(&o.StopTimeout, "stop-timeout", 10*time.Second, "how long the command has to exit after the stop signal before it is killed; 1m with --tcp")
}

// complete validates the flags and fills in the derived settings.
func (o *options) complete(service string) error {
	e := &o.Endpoint
	e.Service = service
	if host, _, err := net.SplitHostPort(e.Address); err == nil {
		if ip := net.ParseIP(host); host == "" || ip.IsUnspecified() || ip.IsMulticast() || ip.Equal(net.IPv4bcast) {
			return cliapp.Usagef("--address %s is not routable; use the IP address or DNS name that clients connect to", limits.Quote(e.Address))
		}
	}
	if err := o.completeRole(); err != nil {
		return err
	}
	if err := o.completeMTLS(); err != nil {
		return err
	}
	if strings.HasPrefix(o.Health.URL, "/") {
		o.Health.URL = "http://" + cmp.Or(o.AppAddress, e.Address) + o.Health.URL
	}
	for _, flag := range []struct {
		name string
		err  error
	}{
		{"variant", limits.Name(e.Variant)},
		{"address", o.checkAddress()},
		{"id", limits.ID(e.ID)},
		{"region", limits.OptionalName(e.Region)},
		{"zone", limits.OptionalName(e.Zone)},
		{"release", o.parseRelease()},
		{"label", o.parseLabels()},
		{"health", checkHealthURL(o.Health.URL)},
		{"health-host", checkHealthHost(o.Health)},
		{"health-interval", checkPositive(o.Health.Interval)},
		{"health-timeout", checkPositive(o.Health.Timeout)},
		{"health-failures", checkPositive(o.Health.Failures)},
		{"drain-timeout", checkPositive(o.DrainTimeout)},
		{"last-drain-timeout", checkPositive(cmp.Or(o.LastDrainTimeout, o.DrainTimeout))},
		{"stop-signal", o.parseStopSignal()},
		{"stop-timeout", checkPositive(o.StopTimeout)},
	} {
		if flag.err != nil {
			return cliapp.Usagef("--%s %v", flag.name, flag.err)
		}
	}
	return nil
}

// setCommand accepts an empty command.
func (o *options) setCommand(command []string) error {
	if len(command) > 0 {
		if _, err := exec.LookPath(command[0]); err != nil {
			return cliapp.Usagef("cannot run the command: %v", err)
		}
		o.Command = exec.Command(command[0], command[1:]...)
	}
	return nil
}

func (o *options) parseRelease() error {
	prefix := o.Endpoint.Service + "/"
	if n, err := strconv.ParseUint(strings.TrimPrefix(o.release, prefix), 10, 64); err == nil && n > 0 {
		o.Endpoint.Release = prefix + strconv.FormatUint(n, 10)
	} else if o.release != "" {
		return fmt.Errorf("must be a release number or %sNUMBER, got %s", prefix, limits.Quote(o.release))
	}
	return nil
}

func (o *options) parseLabels() error {
	if len(o.labels) > limits.Labels {
		return fmt.Errorf("is given %d times; the limit is %d", len(o.labels), limits.Labels)
	}
	o.Endpoint.Labels = map[string]string{}
	for _, label := range o.labels {
		key, value, ok := strings.Cut(label, "=")
		if _, repeated := o.Endpoint.Labels[key]; !ok || repeated {
			return fmt.Errorf("must be KEY=VALUE with a unique key, got %s", limits.Quote(label))
		}
		if err := limits.Label(key, value); err != nil {
			return err
		}
		o.Endpoint.Labels[key] = value
	}
	return nil
}

func (o *options) parseStopSignal() error {
	if o.StopSignal = childproc.StopSignals[strings.TrimPrefix(strings.ToUpper(o.stopSignal), "SIG")]; o.StopSignal == 0 {
		return fmt.Errorf("must be one of %s, got %s", strings.Join(slices.Sorted(maps.Keys(childproc.StopSignals)), ", "), limits.Quote(o.stopSignal))
	}
	return nil
}

func checkHealthHost(h register.Health) error {
	switch {
	case h.Host == "":
	case h.URL == "":
		return errors.New("requires --health")
	case limits.Address(h.Host) != nil && limits.Address(h.Host+":1") != nil:
		return fmt.Errorf("must be HOST or HOST:PORT, got %s", limits.Quote(h.Host))
	}
	return nil
}

func checkPositive[T int | time.Duration](v T) error {
	if v <= 0 {
		return fmt.Errorf("must be positive, got %v", v)
	}
	return nil
}

func checkHealthURL(text string) error {
	u, err := url.Parse(text)
	if text != "" && (err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https") {
		return errors.New("must be an http:// or https:// URL, or a path such as /healthz")
	}
	return nil
}

// defaultEndpointID depends only on the address, so a restarted application replaces
// its own stale registration.
func defaultEndpointID(address string) string {
	if limits.ID(address) == nil {
		return address
	}
	return fmt.Sprintf("addr-%.8x", sha256.Sum256([]byte(address))) // IPv6, or a long name
}

// dial creates the client without waiting for a host, and connects the command's output.
func (o *options) dial(ctx context.Context, a *cliapp.App) (*workload.Workload, error) {
	if o.Command != nil { // before Dial replaces the streams with queues that can drop lines
		o.Command.Stdout, o.Command.Stderr = a.Stdout, a.Stderr
	}
	service := o.Endpoint.Service
	options := workload.Options{Caller: service, Region: o.Endpoint.Region, Enroll: o.enroll, NoCalls: len(o.sidecar.Calls) == 0}
	if o.hasSidecar() {
		options.Cache = dona.WithCacheDir("") // the default, so that the application can restart without a host
	}
	zone := dona.WithZone(cmp.Or(o.Endpoint.Zone, a.Getenv("DONA_ZONE")))
	w, err := workload.Dial(ctx, a, options, zone, dona.WithStreamGrace(sidecar.StreamGrace))
	switch {
	case err != nil:
		return nil, err
	case w.Identity != nil && w.Service != service:
		err = cliapp.Configf("identity %s cannot register endpoints of %s; use one issued with a token from \"dona svid token create --service %[2]s\"", w.Identity.ID(), service)
	case w.Identity == nil && o.Endpoint.MTLS:
		err = cliapp.Usagef("mTLS requires the service's identity; set --identity or DONA_IDENTITY")
	default:
		return w, nil
	}
	w.Close()
	return nil, err
}

// supervise runs package register. exitCode maps the command's exit code to dona's.
func (o *options) supervise(ctx context.Context, w *workload.Workload, exitCode func(int) int) error {
	c := o.Config

	// Main treats SIGHUP and any second signal as fatal, so replace its handlers.
	stop, reload := make(chan os.Signal, 3), make(chan os.Signal, 1)
	nohup := signal.Ignored(syscall.SIGHUP)
	signal.Reset(os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	signal.Notify(stop, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(stop)
	defer signal.Stop(reload)
	switch {
	case nohup:
	case c.Command != nil:
		signal.Notify(reload, syscall.SIGHUP)
		c.Reload = reload
	default:
		signal.Notify(stop, syscall.SIGHUP)
	}
	if err := ctx.Err(); err != nil {
		return err
	}

	c.Client, c.Log, c.Stop = w.Client, w.Log, stop
	if o.Endpoint.Worker {
		supervising, cancel := context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		c.Stop = withoutRepeats(supervising, stop)
	}
	if o.hasSidecar() {
		closePorts, err := o.openSidecar(ctx, w, &c)
		if err != nil {
			return cliapp.Failf("REGISTER", "%v", err)
		}
		defer closePorts()
	}
	if c.Command == nil {
		awaitStop := watchPreStop(stop)
		defer awaitStop()
	}
	o.tests.attach(&c)
	var exit *register.ExitError
	switch err := register.Run(ctx, c); {
	case err == nil:
	case !errors.As(err, &exit):
		return cliapp.Failf("REGISTER", "%v", err)
	case exitCode(exit.Code) != cliapp.ExitOK:
		return &cliapp.Error{Exit: exitCode(exit.Code), Kind: "COMMAND", Message: exit.Error()}
	}
	return nil
}
