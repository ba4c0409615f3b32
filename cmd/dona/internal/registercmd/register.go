// Package registercmd implements dona register, which configures and runs package register.
// Package cli adds it to the command tree.
package registercmd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/register"
	"github.com/dodona-project/dodona/cmd/dona/internal/workload"
	"github.com/dodona-project/dodona/host/limits"
)

// Command returns dona register.
func Command(a *cliapp.App) *cobra.Command {
	var c register.Config
	var enroll workload.TokenFlags
	cmd := &cobra.Command{
		Use:   "register SERVICE --variant VARIANT --address HOST:PORT [flags] [-- COMMAND...]",
		Short: "Keep an application registered while it is healthy, and optionally run it",
		Long: `Register an address as an endpoint of SERVICE once its health check passes,
and withdraw it while the check fails.

With a COMMAND, dona also runs the application and forwards SIGHUP to it. If it
exits unexpectedly, dona reports a crash and exits with the same code.

On SIGINT or SIGTERM, dona waits until clients have stopped using the endpoint
and then stops the command. Each further signal skips the current wait.`,
		Example: "  dona register web --variant v1 --address 127.0.0.1:8081 -- python3 -m http.server -b 127.0.0.1 8081",
		Args: func(cmd *cobra.Command, args []string) error {
			switch dash := cmd.ArgsLenAtDash(); {
			case dash == len(args):
				return cliapp.Usagef("expected a command after --")
			case dash >= 0:
				args = args[:dash]
			case len(args) > 1:
				return cliapp.Usagef("unexpected argument %s; put -- before the command to run", limits.Quote(args[1]))
			}
			return cliapp.Args("SERVICE")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			c.Endpoint.Service = args[0]
			if err := completeRegisterConfig(&c); err != nil {
				return err
			}
			if len(args) > 1 {
				if _, err := exec.LookPath(args[1]); err != nil {
					return cliapp.Usagef("cannot run the command: %v", err)
				}
				c.Command = exec.Command(args[1], args[2:]...)
				c.Command.Stdout, c.Command.Stderr = a.Stdout, a.Stderr
			}
			return runRegister(cmd.Context(), a, c, enroll)
		},
	}
	f := cmd.Flags()
	enroll.AddRecovery(f)
	f.StringVar(&c.Endpoint.Variant, "variant", "", "variant (version) that the application serves")
	f.StringVar(&c.Endpoint.Address, "address", "", "HOST:PORT that clients connect to")
	f.StringVar(&c.Endpoint.ID, "id", "", "endpoint ID, unique within the service (default: derived from the address)")
	f.StringVar(&c.Endpoint.Region, "region", "", "region of the endpoint")
	f.StringVar(&c.Endpoint.Zone, "zone", "", "zone of the endpoint")
	f.StringVar(&c.Health.URL, "health", "", "URL, or path on the address, that must return 2xx or 3xx (default: TCP connect)")
	f.DurationVar(&c.Health.Interval, "health-interval", time.Second, "time between health checks")
	f.DurationVar(&c.Health.Timeout, "health-timeout", 2*time.Second, "timeout of one health check")
	f.IntVar(&c.Health.Failures, "health-failures", 3, "consecutive failed checks before the endpoint is withdrawn")
	f.DurationVar(&c.DrainTimeout, "drain-timeout", 30*time.Second, "how long to wait for clients to finish their calls")
	f.DurationVar(&c.StopTimeout, "stop-timeout", 10*time.Second, "how long the command has to exit after SIGTERM before it is killed")
	return cmd
}

// completeRegisterConfig validates the flags and fills in the derived defaults.
func completeRegisterConfig(c *register.Config) error {
	e := &c.Endpoint
	if e.Variant == "" || e.Address == "" {
		return cliapp.Usagef("--variant and --address are required; see dona register --help")
	}
	if host, _, err := net.SplitHostPort(e.Address); err == nil {
		if ip := net.ParseIP(host); host == "" || ip.IsUnspecified() || ip.IsMulticast() || ip.Equal(net.IPv4bcast) {
			return cliapp.Usagef("--address %s is not routable; use the IP address or DNS name that clients connect to", limits.Quote(e.Address))
		}
	}
	if e.ID == "" {
		e.ID = defaultEndpointID(e.Address)
	}
	if strings.HasPrefix(c.Health.URL, "/") {
		c.Health.URL = "http://" + e.Address + c.Health.URL
	}
	for _, flag := range []struct {
		name string
		err  error
	}{
		{"variant", limits.Name(e.Variant)},
		{"address", limits.Address(e.Address)},
		{"id", limits.ID(e.ID)},
		{"region", limits.OptionalName(e.Region)},
		{"zone", limits.OptionalName(e.Zone)},
		{"health", checkHealthURL(c.Health.URL)},
		{"health-interval", checkPositive(c.Health.Interval)},
		{"health-timeout", checkPositive(c.Health.Timeout)},
		{"health-failures", checkPositive(c.Health.Failures)},
		{"drain-timeout", checkPositive(c.DrainTimeout)},
		{"stop-timeout", checkPositive(c.StopTimeout)},
	} {
		if flag.err != nil {
			return cliapp.Usagef("--%s %v", flag.name, flag.err)
		}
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

func runRegister(ctx context.Context, a *cliapp.App, c register.Config, enroll workload.TokenFlags) error {
	w, err := workload.Dial(ctx, a, workload.Options{Caller: c.Endpoint.Service, Region: c.Endpoint.Region, Enroll: enroll})
	if err != nil {
		return err
	}
	defer w.Close()
	if err := checkRegisterIdentity(ctx, a, w, c.Endpoint.Service); err != nil {
		return err
	}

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
	var exit *register.ExitError
	switch err := register.Run(ctx, c); {
	case errors.As(err, &exit):
		return &cliapp.Error{Exit: exit.Code, Kind: "COMMAND", Message: exit.Error()}
	case err != nil:
		return cliapp.Failf("REGISTER", "%v", err)
	}
	return nil
}
