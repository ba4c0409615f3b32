package plugincmd

import (
	"errors"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// conformanceOptions are the arguments of dona plugin test.
type conformanceOptions struct {
	file           string
	config, noData string   // JSON; empty = none
	env            []string // NAME=VALUE
	quick          bool
	rollouts       *pluginv1.RolloutRecords // nil = no replay
	query          *donav1.AnalysisQuery    // the thresholds for the replay
}

// conformanceResult is the suite's report in each output format.
type conformanceResult struct {
	plugin string // KIND/NAME, or the file
	failed int
	lines  []string
	junit  []byte
	object any
}

func testCommand(a *cliapp.App) *cobra.Command {
	c := conformanceOptions{query: &donav1.AnalysisQuery{Name: "replay"}}
	var junit, rollouts string
	cmd := &cobra.Command{
		Use:   "test FILE",
		Short: "Run the conformance suite against a plugin",
		Example: `  dona plugin test bin/my-check
  dona plugin test bin/my-check --config '{"url":"http://${TARGET}/"}' --junit report.xml
  dona plugin test bin/my-check --rollouts rollouts.json --max 0.05`,
		Long: `Start the plugin FILE as a host would and run the conformance suite. No host is
required. Exits with 1 if a check fails; each failure includes a suggested fix.

The suite runs test servers on 127.0.0.1. Their address is used as a probe's endpoint
and a query's prometheus_url, and replaces ${TARGET} in --config.

With --rollouts, an analysis is also replayed over the rollouts that dona rollout list
--save wrote. It must return a breach for those that were rolled back, and for no other.`,
		Args: cliapp.Args("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			c.file = args[0]
			switch info, err := os.Stat(c.file); {
			case err != nil:
				return cliapp.Usagef("FILE %s does not exist; build the plugin first", limits.Quote(c.file))
			case info.IsDir():
				return cliapp.Usagef("FILE %s is a directory; specify the program or script inside it", limits.Quote(c.file))
			}
			for _, e := range c.env {
				if name, _, ok := strings.Cut(e, "="); !ok || name == "" {
					return cliapp.Usagef("--env must be NAME=VALUE, got %s", limits.Quote(e))
				}
			}
			if err := c.readRollouts(cmd, rollouts); err != nil {
				return err
			}
			var found *conformanceResult
			if err := a.Busy("testing "+c.file, func() (err error) {
				found, err = runConformance(cmd.Context(), c)
				return err
			}); err != nil {
				return err
			}
			if junit != "" {
				if err := os.WriteFile(junit, found.junit, 0o644); err != nil {
					return cliapp.Failf("OUTPUT", "--junit: %v", err)
				}
			}
			err := a.PrintResult(found.object, found.lines...)
			if err == nil && found.failed > 0 {
				err = a.FailAfterResultf("CONFORMANCE", "plugin test: %s failed %d checks; see the report for fixes", found.plugin, found.failed)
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
	fl.StringVar(&rollouts, "rollouts", "", "file of saved rollouts to replay")
	fl.Float64Var(&c.query.MaxValue, "max", 0, "with --rollouts: upper bound of the value")
	fl.Float64Var(&c.query.MinValue, "min", 0, "with --rollouts: lower bound of the value")
	return cmd
}

// readRollouts loads the file of --rollouts, if there is one.
func (c *conformanceOptions) readRollouts(cmd *cobra.Command, file string) error {
	hasMax, hasMin := cmd.Flags().Changed("max"), cmd.Flags().Changed("min")
	if file == "" {
		if hasMax || hasMin {
			return cliapp.Usagef("--max and --min require --rollouts")
		}
		return nil
	}
	c.query.NoMaxValue, c.query.HasMinValue = !hasMax, hasMin
	data, err := os.ReadFile(file)
	if err != nil {
		return cliapp.Usagef("--rollouts: %v", err)
	}
	c.rollouts = new(pluginv1.RolloutRecords)
	err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data, c.rollouts)
	if err == nil && len(c.rollouts.GetRollouts()) == 0 {
		err = errors.New("it has no rollouts")
	}
	if err != nil {
		return cliapp.Usagef("--rollouts %s is invalid: %v; create it with dona rollout list SERVICE --save FILE", limits.Quote(file), err)
	}
	return nil
}
