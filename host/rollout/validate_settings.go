package rollout

import (
	"fmt"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/refusal"
)

const (
	maxShares       = 16
	maxFailureLimit = 10_000
)

type upperBound struct {
	field        string
	value, limit uint32
}

func checkAtMost(bounds ...upperBound) error {
	for _, b := range bounds {
		if b.value > b.limit {
			return refusal.Field(b.field, "must be at most %d, got %d", b.limit, b.value)
		}
	}
	return nil
}

func checkSchedule(req *donav1.StartRolloutRequest) error {
	schedule := req.GetSchedule()
	switch {
	case len(schedule) == 0:
		return checkSteps(req.GetSteps())
	case len(req.GetSteps()) > 0:
		return refusal.Field("schedule", "cannot be combined with steps")
	case len(schedule) > limits.RolloutSteps:
		return refusal.Field("schedule", "must have at most %d steps, got %d", limits.RolloutSteps, len(schedule))
	}
	for i, step := range schedule {
		at, share := fmt.Sprintf("schedule[%d]", i), step.GetBasisPoints()
		if i > 0 && share <= schedule[i-1].GetBasisPoints() {
			return refusal.Field(at+".basis_points", "is %s%% after %s%%: steps must be strictly increasing", percent(share), percent(schedule[i-1].GetBasisPoints()))
		}
		if share > fullShare || i == len(schedule)-1 && share != fullShare {
			return refusal.Field(at+".basis_points", "is %s%%: steps must end at 100%%", percent(share))
		}
		if err := checkAtMost(upperBound{at + ".seconds", step.GetSeconds(), limits.MaxStepSeconds}); err != nil {
			return err
		}
	}
	return nil
}

// checkLimits validates a setting against its Min and Max.
func checkLimits(s limits.RolloutSetting) error {
	if s.Max == 0 {
		return nil
	}
	switch p := s.Value.(type) {
	case *uint32:
		return checkAtMost(upperBound{s.Field, *p, uint32(s.Max)})
	case **uint32:
		if *p != nil {
			return checkAtMost(upperBound{s.Field, **p, uint32(s.Max)})
		}
	case *float64:
		switch v := *p; {
		case v == 0: // unset
		case s.Field == "max_latency_ratio" && !(v > s.Min && v <= s.Max):
			return refusal.Field(s.Field, "must be greater than %g and at most %g, got %g", s.Min, s.Max, v)
		case !(v >= s.Min && v <= s.Max):
			return refusal.Field(s.Field, "must be between %g and %g, got %g", s.Min, s.Max, v)
		}
	case *[]string:
		if len(*p) > int(s.Max) {
			return refusal.Field(s.Field, "must have at most %g entries, got %d", s.Max, len(*p))
		}
	}
	return nil
}

// checkGates validates the settings of the built-in checks.
func checkGates(req *donav1.StartRolloutRequest) error {
	if err := checkAtMost(upperBound{"max_error_fraction", req.GetMaxErrorFraction(), min(perPercent-1, fullShare-req.GetMaxErrorPercent()*perPercent)}); err != nil {
		return err
	}
	for _, s := range limits.RolloutSettings(req) {
		if err := checkLimits(s); err != nil {
			return err
		}
	}
	if req.GetLatencyPercentile() != 0 && req.GetMaxLatencyRatio() == 0 && req.GetMaxLatencyMs() == 0 {
		return refusal.Field("latency_percentile", "has no effect without max_latency_ms or max_latency_ratio")
	}
	if err := checkStatuses("success_statuses", req.GetSuccessStatuses(), nil); err != nil {
		return err
	}
	return checkStatuses("failure_statuses", req.GetFailureStatuses(), classifierOf(req).success)
}

func checkStatuses(field string, statuses []string, overridden []limits.StatusRange) error {
	for i, text := range statuses {
		at := fmt.Sprintf("%s[%d]", field, i)
		r, ok := limits.ParseStatus(text)
		if !ok || len(text) > limits.CodeLen {
			return refusal.Field(at, "must be an HTTP status (404, 4xx, 400-403) or a gRPC code (NOT_FOUND), got %s", limits.Quote(text))
		}
		for _, o := range overridden {
			if o.Low <= r.Low && r.High <= o.High {
				return refusal.Field(at, "%s has no effect: success_statuses includes it", limits.Quote(text))
			}
		}
	}
	return nil
}

// checkTolerances validates the settings that make a query more lenient.
func checkTolerances(at string, q *donav1.AnalysisQuery, steps int) error {
	bounds := []upperBound{
		{at + ".initial_delay_seconds", q.GetInitialDelaySeconds(), limits.MaxStepSeconds},
		{at + ".failure_limit", q.GetFailureLimit(), maxFailureLimit},
		{at + ".skip_steps", q.GetSkipSteps(), uint32(steps - 1)},
	}
	for _, b := range bounds {
		if b.value > 0 && providerOf(q) == sequentialProvider {
			return refusal.Field(b.field, "is not supported for the sequential provider, which replaces the error gate")
		}
	}
	return checkAtMost(bounds...)
}

func checkWeights(req *donav1.SetWeightsRequest) error {
	if err := refusal.Check("service", limits.Service(req.GetService())); err != nil {
		return err
	}
	if err := refusal.Check("reason", limits.Text(req.GetReason(), limits.ReasonLen)); err != nil {
		return err
	}
	switch n := len(req.GetShares()); {
	case req.GetClear() && n > 0:
		return refusal.Field("clear", "cannot be combined with shares")
	case req.GetClear():
		return nil
	case n > maxShares:
		return refusal.Field("shares", "must have at most %d variants, got %d", maxShares, n)
	}
	var sum uint32
	seen := map[string]bool{}
	for i, s := range req.GetShares() {
		at := fmt.Sprintf("shares[%d]", i)
		if err := refusal.Check(at+".variant", limits.Name(s.GetVariant())); err != nil {
			return err
		}
		if seen[s.GetVariant()] {
			return refusal.Field(at+".variant", "%s is listed twice", limits.Quote(s.GetVariant()))
		}
		if err := checkAtMost(upperBound{at + ".basis_points", s.GetBasisPoints(), fullShare}); err != nil {
			return err
		}
		seen[s.GetVariant()] = true
		sum += s.GetBasisPoints()
	}
	if sum != fullShare {
		return refusal.Field("shares", "must add up to 100%%, got %s%%", percent(sum))
	}
	return nil
}
