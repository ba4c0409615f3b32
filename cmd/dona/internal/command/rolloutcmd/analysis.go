package rolloutcmd

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/pflag"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/units"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// queryFlags define the analysis checks of a rollout. Most values are NAME=VALUE, where NAME
// selects the check. A query may contain any character, including "=" and ",".
type queryFlags struct {
	prometheus            string
	queries               []string
	max                   []string
	min                   []string
	provider              []string
	timeout               []string
	delay, failures, skip []string
	interval, config      []string
	when, advisory        []string
	dataDelay             []string
	afterPromotion        []string
	file                  string
	allowFiles            bool // a provider may be a program on this machine
}

var whenKeywords = map[string]donav1.AnalysisQuery_When{
	"continuous":     donav1.AnalysisQuery_WHEN_UNSPECIFIED,
	"each-step":      donav1.AnalysisQuery_WHEN_EACH_STEP,
	"before-traffic": donav1.AnalysisQuery_WHEN_BEFORE_TRAFFIC,
}

func (q *queryFlags) add(fl *pflag.FlagSet) {
	fl.StringVar(&q.prometheus, "prometheus", "", "base URL of the Prometheus-compatible API for --query")
	fl.StringArrayVar(&q.queries, "query", nil, "add a check, as `NAME=PROMQL`; repeatable")
	fl.StringArrayVar(&q.max, "max", nil, "highest result that passes a check, as `NAME=VALUE`")
	fl.StringArrayVar(&q.min, "min", nil, "lowest result that passes a check, as `NAME=VALUE`")
	fl.StringArrayVar(&q.provider, "provider", nil, "analysis plugin of a check, as `NAME=PLUGIN`; adds the check if no --query has that name (default prometheus)")
	fl.StringArrayVar(&q.timeout, "query-timeout", nil, "timeout of one measurement, as `NAME=DURATION`; at most 1m, or 30m with --when (default 3s, or 5m with --when)")
	fl.StringArrayVar(&q.interval, "query-interval", nil, "time between measurements, as `NAME=DURATION` (default 1s)")
	fl.StringArrayVar(&q.dataDelay, "query-delay", nil, "how long an event takes to appear in the backend, as `NAME=DURATION`; each step lasts that much longer (default 1m for a backend that is known to lag)")
	fl.StringArrayVar(&q.config, "provider-config", nil, "configuration of a check's plugin, as `NAME=JSON` or NAME=@FILE")
	fl.StringArrayVar(&q.delay, "initial-delay", nil, "time to wait before a check's first measurement, as `NAME=DURATION`")
	fl.StringArrayVar(&q.failures, "failure-limit", nil, "breaching measurements to tolerate in each step, as `NAME=COUNT` (default 0)")
	fl.StringArrayVar(&q.skip, "skip-steps", nil, "skip a check in the first COUNT steps, as `NAME=COUNT`")
	fl.StringArrayVar(&q.afterPromotion, "after-promotion", nil, "keep a check running after the promotion, as `NAME=DURATION`; the standby is kept as long, and a breach rolls back")
	fl.StringArrayVar(&q.when, "when", nil, "run a check once instead of repeatedly, as `NAME=WHEN`; WHEN is each-step or before-traffic")
	fl.StringArrayVar(&q.advisory, "advisory", nil, "record the check `NAME`, but do not let it affect the rollout; compare names the built-in comparison; repeatable")
	fl.StringVar(&q.file, "analysis-file", "", "JSON file with additional checks, - for stdin")
}

func (q *queryFlags) parse(a *cliapp.App) ([]*donav1.AnalysisQuery, error) {
	var out []*donav1.AnalysisQuery
	byName := map[string]*donav1.AnalysisQuery{}
	hasMax := map[string]bool{}
	for _, text := range q.queries {
		name, query, err := cliapp.ParseAssignment("--query", text)
		if err != nil {
			return nil, err
		}
		if byName[name] != nil {
			return nil, cliapp.Usagef("--query names %s twice: query names must be unique", limits.Quote(name))
		}
		byName[name] = &donav1.AnalysisQuery{Name: name, Query: query, PrometheusUrl: q.prometheus}
		out = append(out, byName[name])
	}
	// A plugin may need no query, so --provider with a new name defines a check.
	for _, text := range q.provider {
		name, _, err := cliapp.ParseAssignment("--provider", text)
		if err != nil {
			return nil, err
		}
		if byName[name] == nil {
			byName[name] = &donav1.AnalysisQuery{Name: name}
			out = append(out, byName[name])
		}
	}
	each := func(flag string, texts []string, set func(query *donav1.AnalysisQuery, value string) error) error {
		given := map[string]bool{}
		for _, text := range texts {
			name, value, err := cliapp.ParseAssignment(flag, text)
			switch {
			case err != nil:
				return err
			case byName[name] == nil:
				return cliapp.Usagef("%s refers to %s, which no --query or --provider defines", flag, limits.Quote(name))
			case given[name]:
				return cliapp.Usagef("%s is given twice for %s", flag, limits.Quote(name))
			}
			given[name] = true
			if err := set(byName[name], value); err != nil {
				return cliapp.Usagef("%s for %s %v", flag, limits.Quote(name), err)
			}
		}
		return nil
	}
	err := cmp.Or(
		each("--max", q.max, func(query *donav1.AnalysisQuery, value string) (err error) {
			hasMax[query.GetName()] = true
			query.MaxValue, err = parseNumber(value)
			return err
		}),
		each("--min", q.min, func(query *donav1.AnalysisQuery, value string) (err error) {
			query.HasMinValue = true
			query.MinValue, err = parseNumber(value)
			return err
		}),
		each("--provider", q.provider, func(query *donav1.AnalysisQuery, value string) error {
			if query.Provider = value; q.allowFiles && isFile(value) {
				return nil
			}
			return limits.Name(value)
		}),
		each("--query-interval", q.interval, func(query *donav1.AnalysisQuery, value string) (err error) {
			query.IntervalSeconds, err = cliapp.ParseSeconds(value)
			return err
		}),
		each("--query-delay", q.dataDelay, func(query *donav1.AnalysisQuery, value string) (err error) {
			query.DelaySeconds, err = cliapp.ParseSeconds(value)
			return err
		}),
		each("--after-promotion", q.afterPromotion, func(query *donav1.AnalysisQuery, value string) (err error) {
			query.AfterPromotionSeconds, err = cliapp.ParseSeconds(value)
			return err
		}),
		each("--provider-config", q.config, func(query *donav1.AnalysisQuery, value string) (err error) {
			query.Config, err = a.ReadPluginConfig("is invalid", value)
			return err
		}),
		each("--initial-delay", q.delay, func(query *donav1.AnalysisQuery, value string) (err error) {
			query.InitialDelaySeconds, err = cliapp.ParseSeconds(value)
			return err
		}),
		each("--failure-limit", q.failures, func(query *donav1.AnalysisQuery, value string) (err error) {
			query.FailureLimit, err = parseCount(value)
			return err
		}),
		each("--skip-steps", q.skip, func(query *donav1.AnalysisQuery, value string) (err error) {
			query.SkipSteps, err = parseCount(value)
			return err
		}),
		each("--when", q.when, func(query *donav1.AnalysisQuery, value string) error {
			var known bool
			if query.When, known = whenKeywords[units.Keyword(value)]; !known {
				return fmt.Errorf("must be continuous, each-step or before-traffic, got %s", limits.Quote(value))
			}
			return nil
		}),
		each("--query-timeout", q.timeout, func(query *donav1.AnalysisQuery, value string) error {
			d, err := units.Duration(value)
			const continuous, once = limits.MaxQueryTimeoutMS * time.Millisecond, limits.MaxTestTimeoutMS * time.Millisecond
			if err != nil || d < time.Millisecond || d > once || d > continuous && query.When == donav1.AnalysisQuery_WHEN_UNSPECIFIED {
				return fmt.Errorf("is %s: must be between 1ms and %s, or up to %s with --when", limits.Quote(value), continuous, once)
			}
			query.TimeoutMs = uint32(d / time.Millisecond)
			return nil
		}),
	)
	if err != nil {
		return nil, err
	}
	var advisoryComparison bool
	for _, name := range q.advisory {
		switch {
		case byName[name] != nil:
			byName[name].Advisory = true
		case name == comparegate.Name, name == comparegate.CheckName:
			advisoryComparison = true
		default:
			return nil, cliapp.Usagef("--advisory refers to %s, which no --query or --provider defines", limits.Quote(name))
		}
	}
	for _, query := range out {
		query.NoMaxValue = !hasMax[query.GetName()]
		if query.NoMaxValue && !query.GetHasMinValue() && query.GetProvider() == "" {
			return nil, cliapp.Usagef("--query %s has no bound: add --max %s=VALUE or --min %s=VALUE", limits.Quote(query.GetName()), query.GetName(), query.GetName())
		}
		if query.GetPrometheusUrl() == "" && query.GetProvider() == "" {
			return nil, cliapp.Usagef("--query requires --prometheus URL")
		}
	}
	if q.prometheus != "" && len(out) == 0 {
		return nil, cliapp.Usagef("--prometheus requires at least one --query")
	}
	fromFile, err := q.read(a)
	out = append(out, fromFile...)
	if !advisoryComparison {
		return out, err
	}
	return append(slices.DeleteFunc(out, comparegate.IsCheck), comparegate.AdvisoryQuery()), err
}

func parseNumber(text string) (float64, error) {
	v, err := strconv.ParseFloat(text, 64)
	if err != nil || v != v || v-v != 0 {
		return 0, fmt.Errorf("must be a finite number, got %s", limits.Quote(text))
	}
	return v, nil
}

func parseCount(text string) (uint32, error) {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0, fmt.Errorf("must be a non-negative integer, got %s", limits.Quote(text))
	}
	return uint32(n), nil
}

// read loads the checks of --analysis-file.
func (q *queryFlags) read(a *cliapp.App) ([]*donav1.AnalysisQuery, error) {
	if q.file == "" {
		return nil, nil
	}
	raw, err := a.ReadInput(q.file)
	if err != nil {
		return nil, cliapp.Configf("--analysis-file: %v", err)
	}
	queries, err := parseAnalysis(raw)
	if err != nil {
		return nil, cliapp.Configf("--analysis-file %s: %s", q.file, cliapp.OneLine(err))
	}
	return queries, nil
}

// parseAnalysis reads JSON. A bound applies if its key is present.
func parseAnalysis(raw []byte) ([]*donav1.AnalysisQuery, error) {
	if raw = bytes.TrimSpace(raw); bytes.HasPrefix(raw, []byte("[")) {
		raw = slices.Concat([]byte(`{"analysis":`), raw, []byte("}"))
	}
	var file donav1.StartRolloutRequest
	if err := protojson.Unmarshal(raw, &file); err != nil {
		return nil, fmt.Errorf(`%w: expected a JSON array of dona.v1.AnalysisQuery, or an object with that array under "analysis"`, err)
	}
	if len(file.Analysis) == 0 {
		return nil, errors.New(`no check found under "analysis"`)
	}
	var top map[string]json.RawMessage
	var keys []map[string]any
	if err := errors.Join(json.Unmarshal(raw, &top), json.Unmarshal(top["analysis"], &keys)); err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(top)) {
		if key != "analysis" && key != "service" {
			return nil, fmt.Errorf("%s has no effect in this file: use the command's flag instead", limits.Quote(key))
		}
	}
	for i, q := range file.Analysis {
		has := func(snake, camel string) bool { return keys[i][snake] != nil || keys[i][camel] != nil }
		// An explicit has_min_value or no_max_value wins, as in a file that lists every field.
		if has("min_value", "minValue") && (q.MinValue != 0 || !has("has_min_value", "hasMinValue")) {
			q.HasMinValue = true
			q.NoMaxValue = q.NoMaxValue || !has("max_value", "maxValue") && !has("no_max_value", "noMaxValue")
		}
	}
	return file.Analysis, nil
}
