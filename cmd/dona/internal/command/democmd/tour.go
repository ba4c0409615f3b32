package democmd

import (
	"os"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/demo"
)

func tourCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:     "tour",
		Short:   "See services, flags, plugins, releases, residency and a proxy pool at work",
		Example: "  dona tour",
		Long: `The tour starts a host with mTLS and four services in two regions. Three use the Go SDK, and
one runs in Python behind dona run. It sets a flag, uses a strategy, a probe and an analysis
plugin, rolls back a bad canary and promotes a good one.
The EU then loses a service, and a proxy pool loses a proxy. It takes about a minute.

Each step prints what it measured. If a result is wrong, the command prints the reason,
keeps its directory under $TMPDIR with the logs, and exits with 1. Otherwise it keeps only
the auditor's page and the signed records behind it, and prints the page's path.
With --json, progress goes to stderr and the results to stdout.

It requires dona-host and proxy-gateway next to dona, and no root. Without python3, it skips
that service. It uses free loopback ports, and ignores DONA_* and proxy variables, so it
does not affect a host that you run.
Ctrl-C stops all its processes. On Linux, so does kill -9, which leaves the directory.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			self, err := os.Executable()
			if err != nil {
				return cliapp.Failf("DEMO", "tour: cannot locate this executable: %v", err)
			}
			o := demo.Options{Tour: true, Self: self, Host: beside(self, "dona-host"), Gateway: beside(self, "proxy-gateway")}
			for _, program := range []string{o.Host, o.Gateway} {
				if !isFile(program) {
					return cliapp.Configf("tour: %s not found; install all of Dodona's programs, or run \"make build\"", program)
				}
			}
			return play(cmd, a, o)
		},
	}
}
