package apply

import (
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/config/strict"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/refusal"
	"github.com/dodona-project/dodona/host/rollout"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	day         = 24 * time.Hour
	maxStatuses = 32
)

const (
	thresholdGate int32 = iota
	sequentialGate
)

// defaultTemplate has the defaults of dona rollout start, except that it reshuffles.
func defaultTemplate() *donav1.StartRolloutRequest {
	return &donav1.StartRolloutRequest{
		Schedule:    []*donav1.RolloutStep{{BasisPoints: 500}, {BasisPoints: 2500}, {BasisPoints: 5000}, {BasisPoints: 10_000}},
		StepSeconds: 30, MaxErrorPercent: 5, MinRequests: 20, Reshuffle: true,
	}
}

func sequentialQuery() *donav1.AnalysisQuery {
	return &donav1.AnalysisQuery{Name: "error rate", Provider: "sequential", NoMaxValue: true}
}

func isSequential(q *donav1.AnalysisQuery) bool { return q.GetProvider() == "sequential" }

func templateCodec(r *donav1.StartRolloutRequest) codec {
	if r.StepSeconds == 0 { // a new template, about to be read
		proto.Merge(r, defaultTemplate())
	}
	gate, queries, maxError := thresholdGate, r.Analysis, 100*r.MaxErrorPercent+r.MaxErrorFraction
	if i := slices.IndexFunc(queries, isSequential); i >= 0 && i == len(queries)-1 && proto.Equal(queries[i], sequentialQuery()) {
		gate, queries = sequentialGate, queries[:i]
	}
	// rollout.CheckPlan stops at its first error, so each part is also checked alone.
	alone := func(c codec, copyPart func(*donav1.StartRolloutRequest)) codec {
		return c.then(func(v strict.Value) { checkPart(v, copyPart) })
	}
	type request = donav1.StartRolloutRequest
	return object([]field{
		{"steps", alone(messages(&r.Schedule, limits.RolloutSteps, stepCodec), func(t *request) { t.Schedule = r.Schedule }), "Increasing canary percentages that end at 100. Default: 5, 25, 50, 100."},
		{"step", duration(&r.StepSeconds, time.Second, day), "Duration of each step. Default: 30s."},
		{"gate", enum(&gate, "threshold", "sequential"), "Error rate test. Default: threshold; sequential is recommended."},
		{"max_error", percentage(&maxError).with(explicit | notNull), "Error rate limit in percent. Default: 5."},
		{"min_requests", alone(count(&r.MinRequests), func(t *request) { t.MinRequests = r.MinRequests }).with(explicit), "Canary requests required in each step. Default: 20."},
		{"max_latency", duration(&r.MaxLatencyMs, time.Millisecond, time.Hour).with(notNull), "Latency limit at latency_percentile."},
		{"max_latency_ratio", alone(number(&r.MaxLatencyRatio), func(t *request) { t.MaxLatencyRatio = r.MaxLatencyRatio }).with(notNull), "Latency limit as a multiple of stable's."},
		{"latency_percentile", alone(number(&r.LatencyPercentile), func(t *request) { t.MaxLatencyMs, t.LatencyPercentile = 1, r.LatencyPercentile }), "50 to 99.9. Default: 95."},
		{"compare_stable", boolean(&r.CompareStable), "Roll back over a limit only if the canary is also worse than stable."},
		{"failure_statuses", alone(set(&r.FailureStatuses, maxStatuses, nil), func(t *request) { t.FailureStatuses = r.FailureStatuses }), "Also count these as failures: 404, 4xx, 400-403, NOT_FOUND."},
		{"success_statuses", alone(set(&r.SuccessStatuses, maxStatuses, nil), func(t *request) { t.SuccessStatuses = r.SuccessStatuses }), "Never count these as failures."},
		{"max_crashes", alone(optional(&r.MaxCrashes, count), func(t *request) { t.MaxCrashes = r.MaxCrashes }), "Canary crashes tolerated. Default: 1."},
		{"hang_after", duration(&r.HangSeconds, time.Second, day), "A call without a response counts as hung after this time. Default: 30s."},
		{"progress_deadline", duration(&r.ProgressDeadlineSeconds, time.Second, 7*day), "Time without progress before an alarm. Default: 10m."},
		{"abort_on_deadline", boolean(&r.AbortOnDeadline), "Abort the rollout at the progress deadline."},
		{"reshuffle", boolean(&r.Reshuffle).with(explicit), "Choose a different cohort of users for each rollout. Default: true."},
		{"analysis", messages(&queries, limits.AnalysisQueries, queryCodec), "Additional checks."},
	}).then(func(v strict.Value) {
		r.Analysis, r.MaxErrorPercent, r.MaxErrorFraction = queries, maxError/100, maxError%100
		switch listed := slices.ContainsFunc(queries, isSequential); {
		case listed && gate == thresholdGate && has(v, "gate"):
			locate(v, "gate").Refuse("cannot be threshold with a check of the sequential provider, which replaces it")
		case listed || gate == thresholdGate:
		case maxError == 0 || maxError > 9900:
			locate(v, "max_error").Refuse("must be between 0.01%% and 99%% with the sequential gate")
		default:
			r.Analysis = append(r.Analysis, sequentialQuery())
		}
		reject(v, rollout.CheckPlan(r))
	})
}

// checkPart validates the part of a template at v within an otherwise valid template.
func checkPart(v strict.Value, copyPart func(*donav1.StartRolloutRequest)) {
	t := defaultTemplate()
	copyPart(t)
	var invalid *refusal.Error
	if errors.As(rollout.CheckPlan(t), &invalid) {
		keys := fileKeys(strings.Replace(invalid.Field, "analysis[0]", "analysis", 1))
		rejectAt(v, keys[1:], invalid.Text)
	}
}

func stepCodec(s *donav1.RolloutStep) codec {
	share := percentage(&s.BasisPoints)
	return object([]field{
		{"percent", share.with(required), "The canary's share of the traffic."},
		{"duration", duration(&s.Seconds, time.Second, day), "Default: the template's step."},
		{"approve", boolean(&s.Approval).with(notNull), "Wait for dona rollout approve after this step."},
	}).orScalar(share, s.Seconds == 0 && !s.Approval)
}

func queryCodec(q *donav1.AnalysisQuery) codec {
	upper, lower := number(&q.MaxValue), number(&q.MinValue)
	upper.empty, lower.empty = q.NoMaxValue, !q.HasMinValue
	return object([]field{
		{"name", text(&q.Name, nil).with(required), "Unique name of the check."},
		{"provider", text(&q.Provider, limits.Name), "Analysis plugin. Default: prometheus."},
		{"prometheus_url", text(&q.PrometheusUrl, nil), "Base URL of the Prometheus-compatible API."},
		{"query", text(&q.Query, nil), "PromQL, or the provider's query."},
		{"config", optional(&q.Config, configCodec), "The provider's configuration."},
		{"min", lower.with(notNull), "Lower bound of the result."},
		{"max", upper.with(notNull), "Upper bound of the result."},
		{"timeout", duration(&q.TimeoutMs, time.Millisecond, limits.MaxQueryTimeoutMS*time.Millisecond), "Timeout of one measurement. Default: 3s."},
		{"interval", duration(&q.IntervalSeconds, time.Second, limits.MaxQueryIntervalSeconds*time.Second), "Time between measurements. Default: 1s."},
		{"initial_delay", duration(&q.InitialDelaySeconds, time.Second, day), "Time before the first measurement."},
		{"failure_limit", count(&q.FailureLimit), "Breaching measurements tolerated per step."},
		{"skip_steps", count(&q.SkipSteps), "Leading steps in which the check does not apply."},
	}).then(func(v strict.Value) {
		q.NoMaxValue, q.HasMinValue = !has(v, "max"), has(v, "min")
		switch {
		case q.NoMaxValue && !q.HasMinValue && q.Provider == "":
			v.Refuse("requires max or min")
		case !q.NoMaxValue && q.HasMinValue && q.MinValue > q.MaxValue:
			locate(v, "min").Refuse("is greater than max")
			return
		}
		checkPart(v, func(t *donav1.StartRolloutRequest) {
			t.Analysis = append(t.Analysis, proto.CloneOf(q))
			t.Analysis[0].SkipSteps, t.Analysis[0].IntervalSeconds = 0, 0 // these depend on the steps
		})
	})
}
