package rolloutcmd

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Values of --gate. The sequential gate is the analysis provider of that name.
const (
	thresholdGate  = "threshold"
	sequentialGate = "sequential"
)

// gateFlags configure the built-in checks of a rollout.
type gateFlags struct {
	set *pflag.FlagSet

	gate, maxError             string
	maxLatency, deadline, hang time.Duration
	latencyRatio, percentile   float64
	failures, successes        []string
	maxCrashes                 uint32
	compare, abort, reshuffle  bool
}

func (g *gateFlags) add(fl *pflag.FlagSet) {
	g.set = fl
	fl.StringVar(&g.gate, "gate", thresholdGate, "error rate test: threshold, or sequential (recommended)")
	fl.StringVar(&g.maxError, "max-error", "5", "error rate limit in `percent`")
	fl.DurationVar(&g.maxLatency, "max-latency", 0, "latency limit at --latency-percentile")
	fl.Float64Var(&g.latencyRatio, "max-latency-ratio", 0, "latency limit as a multiple of stable's, at --latency-percentile")
	fl.Float64Var(&g.percentile, "latency-percentile", 95, "percentile that the latency limits apply to")
	fl.BoolVar(&g.compare, "compare-stable", false, "roll back over a limit only if the canary is also worse than stable")
	fl.StringSliceVar(&g.failures, "failure-status", nil, "also count these statuses as failures: 404, 4xx, 400-403, NOT_FOUND")
	fl.StringSliceVar(&g.successes, "success-status", nil, "never count these statuses as failures")
	fl.Uint32Var(&g.maxCrashes, "max-crashes", 1, "canary crashes tolerated during the rollout")
	fl.DurationVar(&g.hang, "hang-after", 30*time.Second, "time after which a call without a response counts as hung")
	fl.DurationVar(&g.deadline, "progress-deadline", 10*time.Minute, "time without progress before an alarm is raised")
	fl.BoolVar(&g.abort, "abort-on-deadline", false, "abort the rollout at the progress deadline")
	fl.BoolVar(&g.reshuffle, "reshuffle", false, "choose a different cohort of users for this rollout")
}

// apply writes the flags into a request. Omitted flags leave the host's defaults.
func (g *gateFlags) apply(r *donav1.StartRolloutRequest, warnings io.Writer) error {
	limit, err := cliapp.ParseBasisPoints(g.maxError)
	if err != nil {
		return cliapp.Usagef("--max-error %v", err)
	}
	r.MaxErrorPercent, r.MaxErrorFraction = limit/100, limit%100
	r.CompareStable, r.AbortOnDeadline, r.Reshuffle = g.compare, g.abort, g.reshuffle
	r.FailureStatuses, r.SuccessStatuses = g.failures, g.successes
	if g.set.Changed("max-crashes") {
		r.MaxCrashes = &g.maxCrashes
	}
	for _, d := range []struct {
		flag        string
		value, unit time.Duration
		field       *uint32
	}{
		{"max-latency", g.maxLatency, time.Millisecond, &r.MaxLatencyMs},
		{"hang-after", g.hang, time.Second, &r.HangSeconds},
		{"progress-deadline", g.deadline, time.Second, &r.ProgressDeadlineSeconds},
	} {
		if !g.set.Changed(d.flag) {
			continue
		}
		if *d.field, err = cliapp.WholeUnits(d.value, d.unit); err != nil {
			return cliapp.Usagef("--%s %v", d.flag, err)
		}
	}
	for _, n := range []struct {
		flag  string
		value float64
		field *float64
	}{{"max-latency-ratio", g.latencyRatio, &r.MaxLatencyRatio}, {"latency-percentile", g.percentile, &r.LatencyPercentile}} {
		if !g.set.Changed(n.flag) {
			continue
		}
		if *n.field = n.value; n.value == 0 {
			return cliapp.Usagef("--%s must not be 0", n.flag)
		}
	}
	return g.selectGate(r, float64(limit)/100, warnings)
}

func (g *gateFlags) selectGate(r *donav1.StartRolloutRequest, limit float64, warnings io.Writer) error {
	i := slices.IndexFunc(r.Analysis, func(q *donav1.AnalysisQuery) bool { return q.GetProvider() == sequentialGate })
	switch {
	case g.gate != thresholdGate && g.gate != sequentialGate:
		return cliapp.Usagef("--gate must be %s or %s, got %s", thresholdGate, sequentialGate, limits.Quote(g.gate))
	case i < 0:
		if g.gate == sequentialGate {
			r.Analysis = append(r.Analysis, &donav1.AnalysisQuery{Name: "error rate", Provider: sequentialGate, NoMaxValue: true})
		}
	case g.gate == thresholdGate && g.set.Changed("gate"):
		return cliapp.Usagef("--gate threshold cannot be combined with a check of the sequential provider, which replaces it")
	case g.set.Changed("max-error") && limit > 0: // a sequential test cannot use 0, so that selects config.limit
		if own := r.Analysis[i].GetConfig().GetFields()["limit"]; own.GetNumberValue() > limit {
			fmt.Fprintf(warnings, "dona: warning: check %s sets config.limit to %g; using the stricter --max-error %g\n", limits.Quote(r.Analysis[i].GetName()), own.GetNumberValue(), limit)
			delete(r.Analysis[i].Config.Fields, "limit")
		}
	}
	return nil
}
