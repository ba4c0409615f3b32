package rolloutcmd

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/idlist"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/plugins/trial/replay"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// recordedValues is the provider of a check that has only a threshold. It is not a valid file.
const recordedValues = "/"

func isFile(provider string) bool { return strings.ContainsAny(provider, `/\`) }

// replayFlags are the flags of dona rollout replay.
type replayFlags struct {
	queries  queryFlags
	file     string
	run, env []string
}

func replayCommand(a *cliapp.App) *cobra.Command {
	f := replayFlags{queries: queryFlags{allowFiles: true}}
	cmd := &cobra.Command{
		Use:   "replay SERVICE",
		Short: "Run a check, plugin or threshold over a service's past rollouts",
		Example: `  dona rollout replay web                       # the checks of its template
  dona rollout replay web -f web.yaml           # the checks of a service file
  dona rollout replay web --max errors=0.01     # another threshold for a past check
  dona rollout replay web --provider errors=bin/my-check --max errors=0.05`,
		Long: `Print the verdict that a check would have given on each past rollout, beside the real
outcome. Nothing is changed, and no endpoint is contacted.

A provider with a slash is a program, which runs on this machine. Any other runs on the
host. A check is evaluated at the end of each step, and a threshold applies to every
value that was measured. The exit code is 1 if nothing could be replayed.`,
		Args: cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			request, local, err := f.parse(a, args[0])
			if err != nil {
				return err
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error { return f.replay(a, c, cmd, request, local) })
		},
	}
	f.queries.add(cmd.Flags())
	cmd.Flags().StringVarP(&f.file, "file", "f", "", "a service file whose checks to replay")
	cmd.Flags().StringArrayVar(&f.env, "env", nil, "environment variable of a plugin on this machine, as NAME=VALUE, or NAME to pass on yours; repeatable")
	cliapp.RunFlag(cmd, &f.run)
	return cmd
}

// parse returns the request for the host, and the checks that this program evaluates itself.
func (f *replayFlags) parse(a *cliapp.App, service string) (request *donav1.EvaluateChecksRequest, local []*donav1.AnalysisQuery, err error) {
	q := &f.queries
	for _, bound := range slices.Concat(q.max, q.min) {
		name, _, _ := strings.Cut(bound, "=")
		defined := slices.ContainsFunc(slices.Concat(q.queries, q.provider), func(text string) bool { return strings.HasPrefix(text, name+"=") })
		if !defined && q.file == "" {
			q.provider = append(q.provider, name+"="+recordedValues)
		}
	}
	checks, err := q.parse(a)
	request = &donav1.EvaluateChecksRequest{Service: service, Replay: true, Run: f.run}
	for _, check := range checks {
		// Only the command line can name a program.
		if isFile(check.Provider) && slices.Contains(q.provider, check.Name+"="+check.Provider) {
			local = append(local, check)
		} else {
			request.Rollout = &donav1.StartRolloutRequest{Analysis: append(request.Rollout.GetAnalysis(), check)}
		}
	}
	if err != nil || f.file == "" {
		return request, local, err
	}
	if len(checks) > 0 {
		return nil, nil, cliapp.Usagef("--file cannot be combined with other checks")
	}
	text, err := a.ReadInput(f.file)
	if err != nil {
		return nil, nil, cliapp.Configf("--file: %v", err)
	}
	rules, _, err := idlist.ResolveServiceFile(a, f.file, text)
	request.Files = []*donav1.ServiceFile{{Name: strings.ToValidUTF8(f.file, "?"), Content: string(text), ResolvedRules: rules}}
	return request, nil, err
}

func (f *replayFlags) replay(a *cliapp.App, c *cliapp.Conn, cmd *cobra.Command, request *donav1.EvaluateChecksRequest, local []*donav1.AnalysisQuery) error {
	reply, env := &donav1.EvaluateChecksReply{}, map[string]string{}
	records, err := loadRecords(c, request.Service)
	if err = cmp.Or(a.AddPluginEnv(env, f.env), err); err == nil && (len(local) == 0 || request.Rollout != nil) {
		reply, err = a.EvaluateChecks(c, cmd, request)
	}
	if err != nil {
		return err
	}
	var thresholds []string
	for _, q := range local {
		var results []*donav1.CheckEvaluation
		if q.Provider == recordedValues {
			thresholds = append(thresholds, q.Name)
			results, err = replayThreshold(q, records)
		} else {
			results, err = replayProgram(c.Ctx, q, env, records)
		}
		if err != nil {
			return cliapp.Failf("CHECK", "check %s cannot be replayed: %s", limits.Quote(q.Name), render.Clean(err.Error()))
		}
		reply.Results = append(reply.Results, results...)
	}
	if err := a.Print(reply, func() []string { return a.Style().Replay(reply.Results, thresholds) }); err != nil {
		return err
	}
	if !slices.ContainsFunc(reply.Results, func(r *donav1.CheckEvaluation) bool { return r.Verdict != donav1.Verdict_VERDICT_UNSPECIFIED }) {
		return a.FailAfterResultf("CHECK", "nothing could be replayed")
	}
	return nil
}

func replayThreshold(q *donav1.AnalysisQuery, records *pluginv1.RolloutRecords) (results []*donav1.CheckEvaluation, err error) {
	measured := false
	for _, record := range records.Rollouts {
		measured = measured || slices.ContainsFunc(record.Steps, func(s *pluginv1.StepRecord) bool { return s.Values[q.Name] != nil })
		results = append(results, replay.Rollout(record, q, replay.Threshold))
	}
	if !measured {
		return nil, errors.New("no past rollout has its values; define it with --query or --provider")
	}
	return results, nil
}
