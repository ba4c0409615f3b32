package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/demo"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/terminal"
)

func (a *app) demoCommand() *cobra.Command {
	var host string
	var withUI bool
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Show canaries, faults and recovery with real processes, in under a minute",
		Long: `Run a demo with real processes on this machine. A good canary is promoted even though
its analysis plugin is killed, a bad canary is rolled back, and requests continue while
the host is killed and restarted. Each outcome is checked; on failure the command
prints the reasons and exits with 1. It needs no configuration, uses free ports on
127.0.0.1 and cleans up afterwards. With --json, progress goes to stderr and the
results to stdout.`,
		Args: positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if withUI && a.json {
				return usage("--ui cannot be combined with --json")
			}
			self, err := os.Executable()
			if err != nil {
				return failed("DEMO", "demo: cannot locate this executable: %v", err)
			}
			if host == "" {
				host = filepath.Join(filepath.Dir(self), "dona-host")
				if runtime.GOOS == "windows" {
					host += ".exe"
				}
			}
			if info, err := os.Stat(host); err != nil || info.IsDir() {
				return configuration("demo: dona-host not found at %s; run \"make build\" or set --dona-host", host)
			}
			screen := a.screen
			if a.json { // stdout is for its summary
				screen = terminal.New(a.errOut, a.getenv)
			} else {
				a.wrote = true
			}
			report, err := demo.Run(cmd.Context(), demo.Options{Host: host, Self: self, Screen: screen, Environ: os.Environ(), UI: withUI})
			switch {
			case cmd.Context().Err() != nil:
				return err
			case err != nil && report == nil:
				return failed("DEMO", "demo: %v", err)
			case a.json:
				if outErr := a.object(report); outErr != nil {
					return outErr
				}
				if err != nil {
					return &failure{code: ExitFailed, kind: kindTold, msg: err.Error()}
				}
			case err != nil:
				return failed("DEMO", "%v", err)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&host, "dona-host", "", "path to dona-host (default: next to this executable)")
	cmd.Flags().BoolVar(&withUI, "ui", false, "print the web console's address and keep running until interrupted")
	return cmd
}

// demoServiceCommand is what the demo starts as its service's processes.
func (a *app) demoServiceCommand() *cobra.Command {
	v := demo.Variant{Endpoints: 2, Latency: 5 * time.Millisecond}
	cmd := &cobra.Command{
		Use:    "demo-service",
		Short:  "Serve one variant of the demo service until stdin is closed",
		Hidden: true,
		Args:   positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			target, err := a.hostAddress()
			if err != nil {
				return err
			}
			if v.Endpoints < 1 || v.Endpoints > 26 || v.ErrorPercent < 0 || v.ErrorPercent > 100 {
				return usage("demo-service: the endpoint count must be between 1 and 26 and the error percentage between 0 and 100")
			}
			v.Target = target
			creds, done, err := a.secure()
			if err != nil {
				return err
			}
			defer done()
			v.Credentials = creds
			v.Say = func(line string) { fmt.Fprintf(a.errOut, "dona: %s\n", render.Clean(line)) }
			if err := demo.Serve(cmd.Context(), v, a.stdin); err != nil {
				return failed("DEMO", "%v", err)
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
	return cmd
}
