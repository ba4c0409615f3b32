package limits

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Gates. The sequential gate is the analysis provider of that name.
const (
	thresholdGate  = "threshold"
	sequentialGate = "sequential"
	defaultGate    = thresholdGate
)

// RolloutSetting defines one setting of a rollout for the CLI, service files and the host.
type RolloutSetting struct {
	Field string // in StartRolloutRequest
	Key   string // under "rollout" in a service file
	Flag  string // of dona rollout start and dona deploy start

	// Value points to the field. The CLI, service files and the host handle *bool, *uint32,
	// **uint32, *float64 and *[]string by type, and steps, gate and max_error by Key.
	Value    any
	Unit     time.Duration // of the field, if it is a duration
	Min, Max float64       // in the field's unit, or the length of a list; Min is for *float64
	Choices  []string      // of the gate, starting with the default

	Default       string // as a user writes it
	ClientDefault bool   // clients send Default; otherwise the host applies it to an unset field
	Safeguard     bool   // a service file must not have the key without a value

	Usage       string // help of the flag
	Description string // in the JSON Schema of service files; %s stands for Default
}

// RolloutSettings returns the settings bound to r, in the order of an exported service
// file. The settings of individual analysis checks are not included.
//
// To add a setting, add its field to StartRolloutRequest and a row here, and use it in
// host/rollout. TestFlagsAndFilesGiveTheSameRequest then asks for an example value.
func RolloutSettings(r *donav1.StartRolloutRequest) []RolloutSetting {
	const maxStatuses = 32
	return []RolloutSetting{{
		Field: "schedule", Key: "steps", Flag: "steps", Value: &r.Schedule, Max: RolloutSteps, Default: "5,25,50,100", ClientDefault: true,
		Usage:       "increasing canary percentages that end at 100, each as PERCENT[:DURATION][:approve]",
		Description: "Increasing canary percentages that end at 100. Default: %s.",
	}, {
		Field: "step_seconds", Key: "step", Flag: "step", Value: &r.StepSeconds, Unit: time.Second, Max: MaxStepSeconds, Default: "30s", ClientDefault: true,
		Usage:       "default step duration, in whole seconds",
		Description: "Duration of each step. Default: %s.",
	}, {
		Key: "gate", Flag: "gate", Choices: []string{thresholdGate, sequentialGate}, Default: defaultGate, // see SelectGate
		Usage:       "error rate test: threshold, or sequential (recommended)",
		Description: "Error rate test. Default: %s; sequential is recommended.",
	}, {
		Field: "max_error_percent", Key: "max_error", Flag: "max-error", Value: &r.MaxErrorPercent, Default: "5", ClientDefault: true, Safeguard: true,
		Usage:       "error rate limit in `percent`",
		Description: "Error rate limit in percent. Default: %s.",
	}, {
		Field: "min_requests", Key: "min_requests", Flag: "min-requests", Value: &r.MinRequests, Max: MaxMinRequests, Default: "20", ClientDefault: true,
		Usage:       "canary requests required in each step",
		Description: "Canary requests required in each step. Default: %s.",
	}, {
		Field: "max_latency_ms", Key: "max_latency", Flag: "max-latency", Value: &r.MaxLatencyMs, Unit: time.Millisecond, Max: 3_600_000, Safeguard: true,
		Usage:       "latency limit at --latency-percentile",
		Description: "Latency limit at latency_percentile.",
	}, {
		Field: "max_latency_ratio", Key: "max_latency_ratio", Flag: "max-latency-ratio", Value: &r.MaxLatencyRatio, Min: 1, Max: 1000, Safeguard: true,
		Usage:       "latency limit as a multiple of stable's, at --latency-percentile",
		Description: "Latency limit as a multiple of stable's.",
	}, {
		Field: "latency_percentile", Key: "latency_percentile", Flag: "latency-percentile", Value: &r.LatencyPercentile, Min: 50, Max: 99.9, Default: "95",
		Usage:       "percentile that the latency limits apply to",
		Description: "50 to 99.9. Default: %s.",
	}, {
		Field: "compare_stable", Key: "compare_stable", Flag: "compare-stable", Value: &r.CompareStable,
		Usage:       "roll back over a limit only if the canary is also worse than stable",
		Description: "Roll back over a limit only if the canary is also worse than stable.",
	}, {
		Field: "failure_statuses", Key: "failure_statuses", Flag: "failure-status", Value: &r.FailureStatuses, Max: maxStatuses,
		Usage:       "also count these statuses as failures: 404, 4xx, 400-403, NOT_FOUND",
		Description: "Also count these as failures: 404, 4xx, 400-403, NOT_FOUND.",
	}, {
		Field: "success_statuses", Key: "success_statuses", Flag: "success-status", Value: &r.SuccessStatuses, Max: maxStatuses,
		Usage:       "never count these statuses as failures",
		Description: "Never count these as failures.",
	}, {
		Field: "max_crashes", Key: "max_crashes", Flag: "max-crashes", Value: &r.MaxCrashes, Max: 50, Default: "1",
		Usage:       "canary crashes tolerated during the rollout",
		Description: "Canary crashes tolerated. Default: %s.",
	}, {
		Field: "hang_seconds", Key: "hang_after", Flag: "hang-after", Value: &r.HangSeconds, Unit: time.Second, Max: MaxStepSeconds, Default: "30s",
		Usage:       "time after which a call without a response counts as hung",
		Description: "A call without a response counts as hung after this time. Default: %s.",
	}, {
		Field: "progress_deadline_seconds", Key: "progress_deadline", Flag: "progress-deadline", Value: &r.ProgressDeadlineSeconds, Unit: time.Second, Max: 7 * MaxStepSeconds, Default: "10m",
		Usage:       "time without progress before an alarm is raised",
		Description: "Time without progress before an alarm. Default: %s.",
	}, {
		Field: "abort_on_deadline", Key: "abort_on_deadline", Flag: "abort-on-deadline", Value: &r.AbortOnDeadline,
		Usage:       "abort the rollout at the progress deadline",
		Description: "Abort the rollout at the progress deadline.",
	}, {
		Field: "reshuffle", Key: "reshuffle", Flag: "reshuffle", Value: &r.Reshuffle,
		Usage:       "choose a different cohort of users for this rollout",
		Description: "Choose a different cohort of users for each rollout. Default: true.",
	}}
}

// SetDefault stores Default in the field. It panics if Default does not fit the field.
func (s RolloutSetting) SetDefault() {
	if s.Default == "" {
		return
	}
	switch p := s.Value.(type) {
	case *bool:
		*p = must(strconv.ParseBool(s.Default))
	case *uint32:
		*p = s.parseUint(s.Default)
	case **uint32:
		*p = new(s.parseUint(s.Default))
	case *float64:
		*p = must(strconv.ParseFloat(s.Default, 64))
	case *[]string:
		*p = strings.Split(s.Default, ",")
	case *[]*donav1.RolloutStep:
		*p = nil
		for percent := range strings.SplitSeq(s.Default, ",") {
			*p = append(*p, &donav1.RolloutStep{BasisPoints: 100 * s.parseUint(percent)})
		}
	}
}

func (s RolloutSetting) parseUint(text string) uint32 {
	if s.Unit != 0 {
		return uint32(must(time.ParseDuration(text)) / s.Unit)
	}
	return uint32(must(strconv.ParseUint(text, 10, 32)))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// SelectGate applies one of the gate's Choices to r, or the default if gate is empty. It
// returns the check of the sequential provider, if any, which replaces the threshold gate:
// the one that r already has, or a new one. ok is false if gate contradicts that check.
func SelectGate(r *donav1.StartRolloutRequest, gate string) (sequential *donav1.AnalysisQuery, ok bool) {
	if i := slices.IndexFunc(r.Analysis, func(q *donav1.AnalysisQuery) bool { return q.GetProvider() == sequentialGate }); i >= 0 {
		return r.Analysis[i], gate != thresholdGate
	}
	if cmp.Or(gate, defaultGate) == sequentialGate {
		sequential = &donav1.AnalysisQuery{Name: "error rate", Provider: sequentialGate, NoMaxValue: true}
		r.Analysis = append(r.Analysis, sequential)
	}
	return sequential, true
}
