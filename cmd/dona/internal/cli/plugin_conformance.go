package cli

import (
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/host/limits"
)

// conformance is what "plugin test" asks of the suite.
type conformance struct {
	file           string
	config, noData string   // JSON; empty = none
	env            []string // NAME=VALUE
	quick          bool
}

// judgement is what the suite found.
type judgement struct {
	plugin string // KIND/NAME, or the file
	failed int
	lines  []string
	junit  []byte
	object any
}

func (a *app) pluginTestCommand() *cobra.Command {
	var c conformance
	var junit string
	cmd := &cobra.Command{
		Use:   "test FILE",
		Short: "Run the conformance suite against a plugin",
		Long: `Start the plugin FILE as a host would and run the conformance suite. No host is
required. Exits with 1 if a check fails; each failure includes a suggested fix.

The suite runs test servers on 127.0.0.1. Their address is used as a probe's endpoint
and a query's prometheus_url, and replaces ${TARGET} in --config.

  dona plugin test bin/my-check
  dona plugin test bin/my-check --config '{"url":"http://${TARGET}/"}' --junit report.xml`,
		Args: positional("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			c.file = args[0]
			switch info, err := os.Stat(c.file); {
			case err != nil:
				return usage("FILE %s does not exist; build the plugin first", limits.Quote(c.file))
			case info.IsDir():
				return usage("FILE %s is a directory; specify the program or script inside it", limits.Quote(c.file))
			}
			for _, e := range c.env {
				if name, _, ok := strings.Cut(e, "="); !ok || name == "" {
					return usage("--env must be NAME=VALUE, got %s", limits.Quote(e))
				}
			}
			var found *judgement
			if err := a.busy(saying("testing "+c.file), func() (err error) {
				found, err = judge(cmd.Context(), c)
				return err
			}); err != nil {
				return err
			}
			if junit != "" {
				if err := os.WriteFile(junit, found.junit, 0o644); err != nil {
					return failed("OUTPUT", "--junit: %v", err)
				}
			}
			var err error
			if a.json {
				err = a.object(found.object)
			} else {
				err = a.lines(found.lines...)
			}
			if err == nil && found.failed > 0 {
				kind := "CONFORMANCE"
				if a.json {
					kind = kindTold
				}
				err = failed(kind, "plugin test: %s failed %d checks; see the report for fixes", found.plugin, found.failed)
			}
			return err
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&c.config, "config", "", "plugin configuration to test with, as JSON")
	fl.StringVar(&c.noData, "no-data", "", "analysis configuration that yields no data, as JSON (default --config)")
	fl.StringArrayVar(&c.env, "env", nil, "set NAME=VALUE in the plugin's environment (repeatable)")
	fl.BoolVar(&c.quick, "quick", false, "make fewer calls: 200 in the concurrency check, 1,000 in the leak check")
	fl.StringVar(&junit, "junit", "", "file to write the report to, as JUnit XML")
	return cmd
}
