package rollout

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/afterpromotion"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/placeholder"
	"github.com/dodona-project/dodona/internal/spec/querylint"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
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
			return refusal.Field(at+".basis_points", "is %s%% after %s%%: steps must be strictly increasing", units.Percent(share), units.Percent(schedule[i-1].GetBasisPoints()))
		}
		if share > units.FullShare || i == len(schedule)-1 && share != units.FullShare {
			return refusal.Field(at+".basis_points", "is %s%%: steps must end at 100%%", units.Percent(share))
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

// checkGate rejects an unknown gate, and one that a check contradicts.
func checkGate(req *donav1.StartRolloutRequest) error {
	switch selected := limits.GateOfChecks(req); {
	case req.Gate == selected:
		return nil
	case req.Gate != limits.ThresholdGate && req.Gate != limits.SequentialGate:
		return refusal.Field("gate", "must be compare, sequential or threshold, got %s", limits.Quote(req.Gate))
	case selected == limits.SequentialGate:
		return refusal.Field("gate", "cannot be threshold with a check of the sequential provider, which replaces it")
	}
	return refusal.Field("gate", "cannot be %s with the check %q", req.Gate, comparegate.CheckName)
}

// checkGates validates the settings of the built-in checks.
func checkGates(req *donav1.StartRolloutRequest) error {
	if err := checkAtMost(upperBound{"max_error_fraction", req.GetMaxErrorFraction(), min(units.PerPercent-1, units.FullShare-req.GetMaxErrorPercent()*units.PerPercent)}); err != nil {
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
	return checkStatuses("failure_statuses", req.GetFailureStatuses(), callcounts.StatusesOf(req).Success)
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
		{at + ".delay_seconds", q.GetDelaySeconds(), limits.MaxQueryIntervalSeconds},
		{at + ".failure_limit", q.GetFailureLimit(), maxFailureLimit},
		{at + ".skip_steps", q.GetSkipSteps(), uint32(steps - 1)},
	}
	for _, b := range bounds {
		if b.value > 0 && providerOf(q) == verdict.SequentialProvider {
			return refusal.Field(b.field, "is not supported for the sequential provider, which replaces the error gate")
		}
	}
	return checkAtMost(bounds...)
}

// checkWhen rejects settings that contradict when a check runs, or that it is advisory.
func checkWhen(at string, q *donav1.AnalysisQuery) error {
	switch when, sequential := q.GetWhen(), providerOf(q) == verdict.SequentialProvider; {
	case when != continuous && when != eachStep && when != beforeTraffic:
		return refusal.Field(at+".when", "must be WHEN_EACH_STEP, WHEN_BEFORE_TRAFFIC or unset, got %d", when)
	case sequential && when != continuous:
		return refusal.Field(at+".when", "is not supported for the sequential provider, which replaces the error gate")
	case sequential && q.GetAdvisory():
		return refusal.Field(at+".advisory", "is not supported for the sequential provider, which replaces the error gate")
	case when != continuous && q.GetIntervalSeconds() != 0:
		return refusal.Field(at+".interval_seconds", "has no effect on a check that runs once")
	case when != continuous && q.GetDelaySeconds() != 0:
		return refusal.Field(at+".delay_seconds", "has no effect on a check that runs once")
	case when == beforeTraffic && q.GetInitialDelaySeconds() != 0:
		return refusal.Field(at+".initial_delay_seconds", "has no effect on a check that runs before traffic")
	case when == beforeTraffic && q.GetSkipSteps() != 0:
		return refusal.Field(at+".skip_steps", "has no effect on a check that runs before traffic")
	}
	return nil
}

// checkAfterPromotionSetting allows it only for a continuous check that requires no control group.
func checkAfterPromotionSetting(at string, q *donav1.AnalysisQuery) error {
	field := at + ".after_promotion_seconds"
	switch d := units.Seconds(q.GetAfterPromotionSeconds()); {
	case d == 0:
	case d > afterpromotion.MaxDuration:
		return refusal.Field(field, "must be at most %.0fh, got %s", afterpromotion.MaxDuration.Hours(), d)
	case q.GetWhen() != continuous:
		return refusal.Field(field, "has no effect on a check that runs once")
	case comparegate.IsCheck(q), verdict.IsSequential(q):
		return refusal.Field(field, "is not supported for a built-in gate, which evaluates only the steps: use bake, or a check of your own")
	}
	return nil
}

func checkPlaceholders(at string, q *donav1.AnalysisQuery) error {
	values := placeholder.Values(nil, time.Time{})
	if _, err := placeholder.Expand(q.GetQuery(), values, nil); err != nil && querylint.RejectsUnknownPlaceholders(q.GetProvider()) {
		return refusal.Field(at+".query", "has an %v", err)
	}
	for _, key := range []string{"numerator", "denominator"} {
		if _, err := placeholder.Expand(q.GetConfig().GetFields()[key].GetStringValue(), values, nil); err != nil && providerOf(q) == defaultProvider {
			return refusal.Field(at+".config."+key, "has an %v", err)
		}
	}
	return nil
}

var httpMethod = regexp.MustCompile(`^[A-Z-]{0,32}$`)

func checkRoutes(routes []*donav1.Route) error {
	if n := len(routes); n > limits.RolloutRoutes {
		return refusal.Field("routes", "must have at most %d entries, got %d", limits.RolloutRoutes, n)
	}
	for i, r := range routes {
		at := fmt.Sprintf("routes[%d]", i)
		if err := cmp.Or(refusal.Check(at+".name", limits.Name(r.GetName())), refusal.Check(at+".path_prefix", ingressrule.CheckPrefix(r.GetPathPrefix()))); err != nil {
			return err
		}
		if !httpMethod.MatchString(r.GetMethod()) {
			return refusal.Field(at+".method", "must be an upper-case HTTP method such as POST, got %s", limits.Quote(r.GetMethod()))
		}
		// A prefix is not a pattern, and a route that never matches would check nothing.
		if strings.ContainsAny(r.GetPathPrefix(), "*{") {
			return refusal.Field(at+".path_prefix", "must not contain a wildcard: it already matches all paths below it, got %s", limits.Quote(r.GetPathPrefix()))
		}
		for _, other := range routes[:i] {
			if other.GetName() == r.GetName() || other.GetMethod() == r.GetMethod() && other.GetPathPrefix() == r.GetPathPrefix() {
				return refusal.Field(at, "has the same name or the same requests as route %s", limits.Quote(other.GetName()))
			}
		}
	}
	return nil
}

// checkNoTraffic rejects a rollout that would be recorded as verified without any evidence.
func checkNoTraffic(req *donav1.StartRolloutRequest) error {
	switch {
	case !req.GetNoTraffic():
	case len(req.GetRoutes()) > 0 || req.GetWarmupSeconds() > 0:
		return refusal.Field("no_traffic", "cannot be combined with routes or a warm-up, which require requests")
	case !verdict.DecidesWithoutTraffic(req) && !comparegate.Selected(req):
		return refusal.Field("no_traffic", "requires a check that is not advisory, or a step with approval; only the compare gate promotes on health alone")
	}
	return nil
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
		if err := checkAtMost(upperBound{at + ".basis_points", s.GetBasisPoints(), units.FullShare}); err != nil {
			return err
		}
		seen[s.GetVariant()] = true
		sum += s.GetBasisPoints()
	}
	if sum != units.FullShare {
		return refusal.Field("shares", "must add up to 100%%, got %s%%", units.Percent(sum))
	}
	return nil
}
