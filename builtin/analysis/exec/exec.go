// Package exec is the built-in analysis plugin "exec". It gates a rollout on the exit code of
// an installed command, or on a number that the command prints. Package builtin registers it.
package exec

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/builtin/internal/command"
	"github.com/dodona-project/dodona/builtin/internal/evidence"
	"github.com/dodona-project/dodona/builtin/internal/fetch"
	"github.com/dodona-project/dodona/internal/protocol/checkoutput"
	"github.com/dodona-project/dodona/internal/spec/placeholder"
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
	values := placeholder.Values(req, time.Now())
	cmd, err := command.Find(cmp.Or(c.Command, q.GetName()))
	if err == nil {
		_, err = cmd.Expand(values)
	}
	if err == nil {
		_, err = cmd.Environment()
	}
	if err == nil {
		err = limitAddresses(cmd, req, values)
	}
	if err == nil && req.GetReplayUntil() != nil {
		err = checkReplayable(cmd)
	}
	if err != nil {
		return fetch.Missing(&fetch.Failure{Text: err.Error(), Permanent: true}, nil)
	}
	if len(req.GetCanaryAddresses()) == 0 { // a test that loops over no address would pass
		// This also verifies the program in a preflight, which has no addresses.
		if source, err := cmd.Source(); err != nil {
			return fetch.Missing(&fetch.Failure{Text: err.Error(), Permanent: true}, nil)
		} else if source.Requires("canary_address") && !req.GetPreflight() {
			return fetch.Missing(fmt.Errorf("no endpoint: command %s uses the canary's addresses, and there are none", cmd.Name), nil)
		}
	}
	if req.GetPreflight() {
		return &pluginv1.EvaluateReply{}
	}
	ctx, cancel := fetch.WithTimeout(ctx, q)
	defer cancel()
	cmd.Files = map[string]map[string]any{"comparison": evidence.Comparison(req), "rehearsal": evidence.Rehearsal(req)}
	cmd.Site = new(req.GetSite())
	if req.GetAfterPromotion() {
		values["after_promotion"] = "true"
	}
	result, err := cmd.Run(ctx, values)
	if err != nil {
		r := fetch.Missing(&fetch.Failure{Text: err.Error()}, nil)
		r.Evidence = checkoutput.Format(heading(cmd, "did not finish"), result.Transcript.Stdout, result.Transcript.Stderr)
		return r
	}
	code := result.Code
	if code == command.Warning && c.AllowWarning {
		code = command.OK
	}
	r := reply(q, cmd, result, code)
	awaitsData := code == command.Unknown && result.Stderr == ""
	if code != command.OK && !awaitsData {
		plugin.Logger(ctx).Warn("command failed", "command", cmd.Name, "service", req.GetService(), "exit_code", result.Code,
			"stderr", checkoutput.Shorten(result.Transcript.Stderr, maxLogged), "stdout", checkoutput.Shorten(result.Transcript.Stdout, maxLogged/2))
	}
	return r
}

const (
	// maxLogged is how many bytes of stderr are logged. With half as many of stdout, they fit a log line.
	maxLogged = 4 << 10
	// maxOwnCode is the highest exit code that does not come from a shell or a signal.
	maxOwnCode = 125
	// runnerAdvice is for test runners with their own exit codes, such as k6.
	runnerAdvice = `; this code repeats the check: to roll back instead, add "|| exit 2" in the script`
)

func heading(cmd command.Command, outcome string) string {
	return fmt.Sprintf("command %s (%s) %s", cmd.Name, cmd.Digest, outcome)
}

func evidenceOf(cmd command.Command, result command.Result) []byte {
	first := heading(cmd, fmt.Sprint("exited with ", result.Code))
	if result.Code == command.OK {
		return []byte(first + "\n" + result.Stdout + result.Stderr)
	}
	return checkoutput.Format(first, result.Transcript.Stdout, result.Transcript.Stderr)
}

// limitAddresses keeps a command that was installed with --network from calling, and sending
// its secrets to, endpoints elsewhere. Only a command that has no use for addresses, such as a
// query of a metrics API, still runs, without them.
func limitAddresses(cmd command.Command, req *pluginv1.EvaluateRequest, values map[string]string) error {
	outside := checkNetworks(cmd, slices.Concat(req.GetCanaryAddresses(), req.GetStableAddresses()))
	if outside == nil || req.GetQuery().GetWhen() != donav1.AnalysisQuery_WHEN_UNSPECIFIED {
		return outside
	}
	if source, err := cmd.Source(); err != nil || source.Requires("canary_address", "stable_address") {
		return cmp.Or(err, outside)
	}
	maps.DeleteFunc(values, func(name, _ string) bool { return strings.Contains(name, "_address") })
	return nil
}

// checkReplayable returns an error for a command that can only measure the present.
func checkReplayable(cmd command.Command) error {
	source, err := cmd.Source()
	switch {
	case err != nil:
		return err
	case source.Uses("canary_address", "stable_address"):
		return fmt.Errorf("command %s tests running endpoints", cmd.Name)
	case !source.Names("to", "requests", "errors", "comparison_file"):
		return fmt.Errorf("command %s would read current data: it uses neither DONA_CHECK_TO nor the step's evidence", cmd.Name)
	}
	return nil
}

func checkNetworks(cmd command.Command, addresses []string) error {
	for _, address := range addresses {
		parsed, _ := netip.ParseAddrPort(address) // no network contains a host name
		if len(cmd.Networks) > 0 && !slices.ContainsFunc(cmd.Networks, func(n netip.Prefix) bool { return n.Contains(parsed.Addr().Unmap()) }) {
			return fmt.Errorf("endpoint %s is outside the networks of command %s", address, cmd.Name)
		}
	}
	return nil
}

// performanceValue finds the first value in Nagios performance data.
var performanceValue = regexp.MustCompile(`\|[^=]+=(-?[\d.]+(?:[eE][-+]?\d+)?)[A-Za-z%]*(?:[; ]|$)`)

// printedValue returns the first line's number, or else the first performance value on any line.
func printedValue(result command.Result) (float64, error) {
	value, err := strconv.ParseFloat(result.FirstLine(), 64)
	if err == nil {
		return value, nil
	}
	for line := range strings.Lines(result.Stdout) {
		if m := performanceValue.FindStringSubmatch(strings.TrimSpace(line)); m != nil {
			return strconv.ParseFloat(m[1], 64)
		}
	}
	return 0, err
}

func reply(q *donav1.AnalysisQuery, cmd command.Command, result command.Result, code int) *pluginv1.EvaluateReply {
	r := &pluginv1.EvaluateReply{Detail: result.Summary(), Evidence: evidenceOf(cmd, result)}
	value, err := printedValue(result)
	// A Nagios plugin reports on stdout. A script that crashes may have logged there, but ends on stderr.
	reported := result.FirstLine() != "" && result.LastError() == "" || strings.Contains(result.Stdout, "CRITICAL")
	bounded, failed := !q.GetNoMaxValue() || q.GetHasMinValue(), code == command.Warning || code == command.Critical
	switch {
	case failed && (!bounded || err == nil || reported):
		r.Verdict = donav1.Verdict_VERDICT_BREACH
	case code != command.OK: // with a bound and no result, the measurement failed and not the canary
		r.Verdict, r.BackendError = donav1.Verdict_VERDICT_MISSING, code != command.Unknown
		if cause := result.LastError(); cause != "" {
			r.Detail = fmt.Sprintf("exit code %d: %s", result.Code, cause)
		}
		if ownCode := code > command.Unknown && code <= maxOwnCode; ownCode && !bounded {
			r.Detail += runnerAdvice
		}
	case !bounded:
		r.Verdict = donav1.Verdict_VERDICT_PASS
	case err == nil:
		r.Value, r.HasValue = value, true
	default:
		r.Verdict = donav1.Verdict_VERDICT_MISSING
		r.Detail = "the check has a bound, but the command printed no number; print one alone on the first line, or set no_max_value: " + r.Detail
	}
	return r
}
