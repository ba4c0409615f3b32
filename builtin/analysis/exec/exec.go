// Package exec is the built-in analysis plugin "exec". It gates a rollout on the exit code of
// an installed command, or on a number that the command prints. Package builtin registers it.
package exec

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strconv"

	"github.com/dodona-project/dodona/builtin/internal/command"
	"github.com/dodona-project/dodona/builtin/internal/fetch"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// Name is the plugin's name.
const Name = "exec"

// Config is a query's configuration.
type Config struct {
	Command      string `json:"command,omitempty" jsonschema:"pattern=^[a-z0-9][a-z0-9-]*$,description=name of an installed command; the name of the check by default"`
	AllowWarning bool   `json:"allow_warning,omitempty" jsonschema:"description=treat exit code 1 like 0"`
}

// Analysis implements the plugin.
type Analysis struct{}

// Configure accepts whatever matches the schema. The preflight looks for the command.
func (Analysis) Configure(context.Context, Config) error { return nil }

// Evaluate runs the command once. A preflight runs nothing.
func (Analysis) Evaluate(ctx context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
	c, _ := plugin.Config[Config](ctx)
	return c.evaluate(ctx, req), nil
}

func (c Config) evaluate(ctx context.Context, req *pluginv1.EvaluateRequest) *pluginv1.EvaluateReply {
	q := req.GetQuery()
	values := map[string]string{
		"service": req.GetService(), "canary": req.GetCanaryVariant(), "stable": req.GetStableVariant(), "rollout": req.GetRolloutId(),
		"step": fmt.Sprint(req.GetStepIndex() + 1), "percent": fmt.Sprint(req.GetStepPercent()),
		"requests": fmt.Sprint(req.GetCanary().GetRequests()), "errors": fmt.Sprint(req.GetCanary().GetErrors()),
	}
	cmd, err := command.Find(cmp.Or(c.Command, q.GetName()))
	if err == nil {
		_, err = cmd.Expand(values)
	}
	if err == nil {
		_, err = cmd.Environment()
	}
	if err != nil {
		return fetch.Missing(&fetch.Failure{Text: err.Error(), Permanent: true}, nil)
	}
	if req.GetPreflight() {
		return &pluginv1.EvaluateReply{}
	}
	ctx, cancel := fetch.WithTimeout(ctx, q)
	defer cancel()
	result, err := cmd.Run(ctx, values)
	if err != nil {
		return fetch.Missing(&fetch.Failure{Text: err.Error()}, nil)
	}
	if result.Code == command.Warning && c.AllowWarning {
		return reply(q, cmd, result, command.OK)
	}
	return reply(q, cmd, result, result.Code)
}

// performanceValue finds the first value in Nagios performance data.
var performanceValue = regexp.MustCompile(`\|[^=]+=(-?[\d.]+(?:[eE][-+]?\d+)?)[A-Za-z%]*(?:[; ]|$)`)

func reply(q *donav1.AnalysisQuery, cmd command.Command, result command.Result, code int) *pluginv1.EvaluateReply {
	r := &pluginv1.EvaluateReply{
		Detail:   result.Summary(),
		Evidence: fmt.Appendf(nil, "command %s (%s) exited with %d\n%s%s", cmd.Name, cmd.Digest, result.Code, result.Stdout, result.Stderr),
	}
	switch {
	case code == command.Warning, code == command.Critical:
		r.Verdict = donav1.Verdict_VERDICT_BREACH
	case code != command.OK:
		r.Verdict, r.BackendError = donav1.Verdict_VERDICT_MISSING, code != command.Unknown
	case q.GetNoMaxValue() && !q.GetHasMinValue():
		r.Verdict = donav1.Verdict_VERDICT_PASS
	default:
		text := result.FirstLine()
		if m := performanceValue.FindStringSubmatch(text); m != nil {
			text = m[1]
		}
		value, err := strconv.ParseFloat(text, 64)
		if r.Value, r.HasValue = value, err == nil; err != nil {
			r.Verdict = donav1.Verdict_VERDICT_MISSING
			r.Detail = "the check has a bound, but the command printed no number; print one or set no_max_value: " + r.Detail
		}
	}
	return r
}
