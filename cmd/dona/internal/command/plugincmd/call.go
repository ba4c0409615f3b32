package plugincmd

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/placeholder"
	"github.com/dodona-project/dodona/internal/spec/querylint"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// pluginCall is one trial call. The plugin's kind selects the request.
type pluginCall struct {
	plugin   string
	env      map[string]string
	evaluate *pluginv1.EvaluateRequest
	check    *pluginv1.CheckRequest
}

func callCommand(a *cliapp.App) *cobra.Command {
	q := &donav1.AnalysisQuery{}
	c := pluginCall{
		evaluate: &pluginv1.EvaluateRequest{Query: q, RolloutId: "trial", StepPercent: 10, Canary: &pluginv1.Window{}, Stable: &pluginv1.Window{}},
		check:    &pluginv1.CheckRequest{Level: controlplanev1.CheckLevel_CHECK_LEVEL_BASIC},
	}
	var config, dir string
	var env, labels []string
	cmd := &cobra.Command{
		Use:   "call PLUGIN",
		Short: "Run one evaluation or check and print the reply",
		Example: `  dona plugin call bin/my-check --query 'errors{v2}' --max 1 --env API_KEY
  dona plugin call analysis/exec --plugin-dir plugins --name smoke --address 127.0.0.1:8080
  dona plugin call probe/http --address 127.0.0.1:8080 --config '{"path":"/healthz"}'`,
		Long: `Start a plugin on this machine, call it once and print the reply as a host would
interpret it. PLUGIN is a file, or KIND/NAME of a built-in, which requires the dona-host
program. No host is contacted, and its plugin settings do not apply. --timeout limits
the call. Exits with 1 unless the result is PASS or SUCCESS. To try a check with the
host's settings and plugins, use dona rollout start --dry-run. For a probe, or a command
of the cluster, use dona apply --dry-run --run NAME. For real traffic, use dona rollout replay.`,
		Args: cliapp.Args("PLUGIN"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if c.env, err = pluginCallEnv(a, env, dir); err != nil {
				return err
			}
			if config != "" {
				if q.Config, err = a.ReadPluginConfig("--config", config); err != nil {
					return err
				}
			}
			timeout := min(a.Timeout, limits.MaxQueryTimeoutMS*time.Millisecond)
			q.NoMaxValue, q.HasMinValue, q.TimeoutMs = !cmd.Flags().Changed("max"), cmd.Flags().Changed("min"), uint32(timeout.Milliseconds())
			c.plugin, c.check.Timeout, c.evaluate.StepStartedAt = args[0], durationpb.New(timeout), timestamppb.New(time.Now().Add(-5*time.Minute))
			c.check.Service, c.check.Labels = c.evaluate.Service, map[string]string{}
			for _, label := range labels {
				key, value, ok := strings.Cut(label, "=")
				if !ok || limits.Label(key, value) != nil {
					return cliapp.Usagef("--label must be KEY=VALUE of at most %d and %d bytes, got %s", limits.LabelKeyLen, limits.LabelValueLen, limits.Quote(label))
				}
				c.check.Labels[key] = value
			}
			c.evaluate.CanaryAddresses = strings.Fields(c.check.EndpointAddress)
			if q.Query, err = placeholder.Expand(q.Query, placeholder.Values(c.evaluate, time.Now()), nil); err != nil {
				if querylint.RejectsUnknownPlaceholders(strings.TrimPrefix(args[0], "analysis/")) {
					return cliapp.Usagef("--query has an %v", err)
				}
				a.Warnf("--query has an %v", err)
			}
			reply, log, err := callPlugin(cmd.Context(), c)
			for _, line := range log {
				fmt.Fprintln(a.Stderr, render.Clean(line))
			}
			if err != nil {
				return cliapp.Failf("PLUGIN", "plugin call: %s", render.Clean(err.Error()))
			}
			result, lines := describeReply(reply)
			if err := a.Print(reply, func() []string { return lines }); err != nil || result == "PASS" || result == "SUCCESS" {
				return err
			}
			return a.FailAfterResultf("PLUGIN", "plugin call: the result is %s", result)
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&config, "config", "", "plugin configuration: JSON or @FILE")
	fl.StringArrayVar(&env, "env", nil, "environment variable of the plugin, as NAME=VALUE, or NAME to pass on yours; repeatable")
	fl.StringVar(&c.check.EndpointAddress, "address", "", "HOST:PORT that a probe checks, or of the canary in an analysis")
	fl.StringVar(&c.check.Variant, "variant", "v1", "variant of the endpoint that a probe checks")
	fl.StringArrayVar(&labels, "label", nil, "label of the endpoint that a probe checks, as `KEY=VALUE`; repeatable")
	fl.StringVar(&q.Name, "name", "trial", "name of the analysis check")
	fl.StringVar(&q.Query, "query", "", "query for an analysis")
	fl.StringVar(&q.PrometheusUrl, "prometheus", "", "base URL for --query")
	fl.Float64Var(&q.MaxValue, "max", 0, "upper bound of the value")
	fl.Float64Var(&q.MinValue, "min", 0, "lower bound of the value")
	fl.StringVar(&c.evaluate.Service, "service", "example", "service name")
	fl.StringVar(&c.evaluate.CanaryVariant, "canary", "v2", "canary variant")
	fl.StringVar(&c.evaluate.StableVariant, "stable", "v1", "stable variant")
	fl.Uint64Var(&c.evaluate.Canary.Requests, "requests", 0, "canary requests in the step")
	fl.Uint64Var(&c.evaluate.Canary.Errors, "errors", 0, "canary errors in the step")
	pluginDirFlag(cmd, &dir)
	return cmd
}

func pluginCallEnv(a *cliapp.App, flags []string, dir string) (env map[string]string, err error) {
	env = map[string]string{"PROBE_ALLOW": "loopback"}
	if dir = cmp.Or(dir, a.Getenv("DONA_PLUGIN_DIR")); dir != "" {
		env["DONA_PLUGIN_DIR"], err = filepath.Abs(dir)
	}
	return env, cmp.Or(a.AddPluginEnv(env, flags), err)
}

func describeReply(reply proto.Message) (result string, lines []string) {
	row := func(name, value string) { lines = append(lines, render.Field(name, value)...) }
	switch r := reply.(type) {
	case *pluginv1.EvaluateReply:
		result = render.Verdict(r.Verdict)
		row("verdict", result)
		if r.HasValue {
			row("value", fmt.Sprint(r.Value))
		}
		row("detail", r.Detail)
		row("evidence", string(r.Evidence))
	case *pluginv1.CheckReply:
		result = strings.TrimPrefix(r.Result.String(), "RESULT_")
		row("result", result)
		if r.ErrorClass != 0 {
			row("class", strings.TrimPrefix(r.ErrorClass.String(), "ERROR_CLASS_"))
		}
		row("latency", r.Latency.AsDuration().String())
		row("detail", r.Detail)
	}
	return result, lines
}
