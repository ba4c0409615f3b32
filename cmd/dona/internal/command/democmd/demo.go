// Package democmd implements dona demo, dona tour and their hidden demo-service command on top of
// package demo. Package cli adds them to the command tree.
package democmd

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/demo"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
)

// Commands returns the top-level commands of this package.
func Commands(a *cliapp.App) []*cobra.Command {
	return []*cobra.Command{demoCommand(a), tourCommand(a), serviceCommand(a)}
}

// ServePlugin never returns if a host has started this process as the demo's plugin.
func ServePlugin() { demo.ServePlugin(os.Args[0]) }

func demoCommand(a *cliapp.App) *cobra.Command {
	var host string
	var withUI, withPlugin bool
	cmd := &cobra.Command{
		Use:     "demo",
		Short:   "Release two broken versions of a website and a good one, in about a minute",
		Example: "  dona demo --ui\n  dona demo --plugin",
		Long: `The rehearsal stops a version that lacks its script, visitors stop one that cannot save,
and a good one is promoted. Requests continue while a plugin and the host are killed. Each
outcome is checked; on failure the command prints the reasons and exits with 1. It runs on
Linux and macOS, uses free ports on 127.0.0.1 and cleans up afterwards.
With --json, progress goes to stderr and the results to stdout.

With --plugin, a shorter demo copies an analysis plugin into a running host. The plugin
rolls back a version that loses orders although all its requests succeed.

The demo does not pass DONA_* variables on. After a failure, it keeps its directory under
$TMPDIR, with the logs. With --ui, it ends with a rollout that waits for your approval.
Ctrl-C stops all its processes. On macOS, kill -9 leaves them running.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if withUI && a.JSON {
				return cliapp.Usagef("--ui cannot be combined with --json")
			}
			self, err := os.Executable()
			if err != nil {
				return cliapp.Failf("DEMO", "demo: cannot locate this executable: %v", err)
			}
			if host == "" {
				host = beside(self, "dona-host")
			}
			if !isFile(host) {
				return cliapp.Configf("demo: dona-host not found at %s; run \"make build\" or set --dona-host", host)
			}
			return play(cmd, a, demo.Options{Host: host, Self: self, UI: withUI, Plugin: withPlugin})
		},
	}
	cmd.Flags().StringVar(&host, "dona-host", "", "path to dona-host (default: next to this executable)")
	cmd.Flags().BoolVar(&withUI, "ui", false, "print the web console's address and keep running until interrupted")
	cmd.Flags().BoolVar(&withPlugin, "plugin", false, "instead, drop in a custom plugin and let it decide two releases")
	cmd.MarkFlagsMutuallyExclusive("plugin", "ui")
	return cmd
}

// beside returns the path of a program in the directory of self.
func beside(self, name string) string {
	if runtime.GOOS == "windows" {
		name += ".exe"
	}
	return filepath.Join(filepath.Dir(self), name)
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir()
}

// play runs a demo or the tour, and prints its report.
func play(cmd *cobra.Command, a *cliapp.App, o demo.Options) error {
	o.Command, o.Screen, o.Environ = os.Args[0], a.ProgressScreen(), os.Environ()
	report, err := demo.Run(cmd.Context(), o)
	switch {
	case cmd.Context().Err() != nil:
		return err
	case err != nil && report == nil:
		return cliapp.Failf("DEMO", "%s: %v", cmd.Name(), err)
	case a.JSON:
		if outErr := a.PrintJSON(report); outErr != nil {
			return outErr
		}
		if err != nil {
			return &cliapp.Error{Exit: cliapp.ExitFailed, Kind: cliapp.KindReported, Message: err.Error()}
		}
	case err != nil:
		return cliapp.Failf("DEMO", "%v", err)
	}
	return nil
}

// serviceCommand is the hidden command that the demo starts as its service processes.
func serviceCommand(a *cliapp.App) *cobra.Command {
	v := demo.Variant{Endpoints: 2, Latency: 5 * time.Millisecond}
	var site demo.Website
	var instance string
	cmd := &cobra.Command{
		Use:    "demo-service",
		Short:  "Serve one variant of the demo service until stdin is closed",
		Long:   "Registration status goes to stderr. The exit code is 1 if the host rejects an endpoint as invalid.",
		Hidden: true,
		Args:   cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if instance != "" {
				if err := demo.ServeInstance(cmd.Context(), instance, a.Stdin, a.Stderr); err != nil {
					return cliapp.Failf("DEMO", "%v", err)
				}
				return nil
			}
			if site.Address != "" {
				site.Variant = v.Name
				if err := site.Serve(cmd.Context()); err != nil {
					return cliapp.Failf("DEMO", "%v", err)
				}
				return nil
			}
			if site.Without != "" {
				return cliapp.Usagef("--without requires --website")
			}
			target, err := a.HostAddress()
			if err != nil {
				return err
			}
			if v.Endpoints < 1 || v.Endpoints > 26 || v.ErrorPercent < 0 || v.ErrorPercent > 100 {
				return cliapp.Usagef("demo-service: the endpoint count must be between 1 and 26 and the error percentage between 0 and 100")
			}
			if v.NotFoundPercent < 0 || v.NotFoundPercent > 100 {
				return cliapp.Usagef("--not-found-percent must be between 0 and 100, got %d", v.NotFoundPercent)
			}
			v.Target = target
			creds, done, err := a.Credentials()
			if err != nil {
				return err
			}
			defer done()
			v.Credentials = creds
			v.Say = func(line string) { fmt.Fprintf(a.Stderr, "dona: %s\n", render.Clean(line)) }
			if err := demo.Serve(cmd.Context(), v, a.Stdin); err != nil {
				return cliapp.Failf("DEMO", "%v", err)
			}
			return nil
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&v.Service, "service", "checkout", "service name")
	fl.StringVar(&v.Name, "variant", "v1", "variant name")
	fl.IntVar(&v.Endpoints, "endpoints", v.Endpoints, "number of endpoints")
	fl.StringVar(&v.Region, "region", "", "region of the endpoints")
	fl.DurationVar(&v.Latency, "latency", v.Latency, "approximate response latency")
	fl.IntVar(&v.ErrorPercent, "error-percent", 0, "percentage of responses with status 500")
	fl.IntVar(&v.NotFoundPercent, "not-found-percent", 0, "percentage of the other responses with status 404")
	fl.StringVar(&site.Address, "website", "", "instead, serve the demo's website on this address until interrupted, without registering it")
	fl.StringVar(&site.Without, "without", "", "path for which the website returns 404, such as /app.js or /cart")
	fl.StringVar(&instance, "tour-instance", "", "instead, serve the instance of the tour's shop that this JSON object describes")
	fl.BoolVar(&site.LoseOrders, "lose-orders", false, "with --website: confirm each cart without creating its order")
	return cmd
}
