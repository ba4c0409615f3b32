package rollout

import (
	"cmp"
	"fmt"
	"math"
	"net/url"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// CheckStart refuses a request that no state could make right. It looks at
// nothing but the request; what only a plugin knows is checked by Start.
func CheckStart(req *donav1.StartRolloutRequest) error {
	for _, f := range []struct {
		field string
		err   error
	}{
		{"service", limits.Service(req.GetService())},
		{"canary_variant", limits.Name(req.GetCanaryVariant())},
		{"stable_variant", limits.Name(req.GetStableVariant())},
	} {
		if err := refusal.Check(f.field, f.err); err != nil {
			return err
		}
	}
	if req.GetCanaryVariant() == req.GetStableVariant() {
		return refusal.Field("canary_variant", "is %s, the same as stable_variant: the variants must differ", limits.Quote(req.GetCanaryVariant()))
	}
	return CheckPlan(req)
}

// CheckPlan is CheckStart without the service and the variants.
func CheckPlan(req *donav1.StartRolloutRequest) error {
	req = limits.WithGate(req)
	if err := cmp.Or(checkSchedule(req), checkGate(req)); err != nil {
		return err
	}
	if s := req.GetStepSeconds(); s < limits.MinStepSeconds || s > limits.MaxStepSeconds {
		return refusal.Field("step_seconds", "is %d: must be between %d and %d", s, limits.MinStepSeconds, limits.MaxStepSeconds)
	}
	if p := req.GetMaxErrorPercent(); p > 100 {
		return refusal.Field("max_error_percent", "must be between 0 and 100, got %d", p)
	}
	if n := req.GetMinRequests(); n > limits.MaxMinRequests {
		return refusal.Field("min_requests", "is %d: the limit is %d", n, limits.MaxMinRequests)
	}
	if err := checkGates(req); err != nil {
		return err
	}
	if n := len(req.GetAnalysis()); n > limits.AnalysisQueries {
		return refusal.Field("analysis", "has %d queries: the limit is %d, including that of the compare or sequential gate", n, limits.AnalysisQueries)
	}
	names := map[string]int{}
	for i, q := range req.GetAnalysis() {
		at := fmt.Sprintf("analysis[%d]", i)
		if err := checkQuery(at, q); err != nil {
			return err
		}
		if err := checkTolerances(at, q, len(req.GetSteps())+len(req.GetSchedule())); err != nil {
			return err
		}
		if err := cmp.Or(checkInterval(at, q, req), checkWhen(at, q), checkAfterPromotionSetting(at, q), checkPlaceholders(at, q), checkTestsQuery(at, q)); err != nil {
			return err
		}
		if p := verdict.LimitOf(req).BasisPoints(); verdict.TestsErrorLimit(q) && (p == 0 || p > 99*units.PerPercent) {
			return refusal.Field(at+".config", "has no limit, and a max_error_percent of %s cannot be tested: set config.limit, or an error limit between 0.01 and 99", units.Percent(p))
		}
		if first, taken := names[q.GetName()]; taken {
			return refusal.Field(at+".name", "%s is already used by analysis[%d]: names must be unique", limits.Quote(q.GetName()), first)
		}
		names[q.GetName()] = i
	}
	if plan := verdict.PlanOf(req); !plan.HasDecidingCheck() {
		return refusal.Field(fmt.Sprintf("analysis[%d]", plan.ComparisonQuery()), "is an advisory comparison, so nothing would decide: add a check that is not advisory, an approval or max_error")
	}
	return cmp.Or(checkRoutes(req.GetRoutes()), checkNoTraffic(req), checkRehearsal(req), checkAcceptList(req))
}

// checkInterval requires at least one measurement in each step that a query applies to.
func checkInterval(at string, q *donav1.AnalysisQuery, req *donav1.StartRolloutRequest) error {
	n, plan := q.GetIntervalSeconds(), planOf(req)
	if n > limits.MaxQueryIntervalSeconds {
		return refusal.Field(at+".interval_seconds", "must be at most %d, got %d", limits.MaxQueryIntervalSeconds, n)
	}
	for step := int(q.GetSkipSteps()); step < len(plan.Steps); step++ {
		if d := plan.duration(step); units.Seconds(n) > d {
			return refusal.Field(at+".interval_seconds", "is %d, but step %d lasts only %s: shorten the interval", n, step+1, d)
		}
	}
	return nil
}

func checkSteps(steps []uint32) error {
	if n := len(steps); n == 0 || n > limits.RolloutSteps {
		return refusal.Field("steps", "has %d entries: specify 1 to %d strictly increasing percentages that end at 100", n, limits.RolloutSteps)
	}
	last := uint32(0)
	for i, p := range steps {
		switch {
		case p == 0 || p > 100:
			return refusal.Field(fmt.Sprintf("steps[%d]", i), "must be between 1 and 100, got %d", p)
		case p <= last:
			return refusal.Field(fmt.Sprintf("steps[%d]", i), "is %d after %d: steps must be strictly increasing", p, last)
		}
		last = p
	}
	if last != 100 {
		return refusal.Field(fmt.Sprintf("steps[%d]", len(steps)-1), "is %d: the last step must be 100", last)
	}
	return nil
}

func checkQuery(at string, q *donav1.AnalysisQuery) error {
	if q.GetName() == "" || q.GetName() == GateName {
		return refusal.Field(at+".name", "%s is empty or reserved: use another name of 1 to %d bytes", limits.Quote(q.GetName()), limits.NameLen)
	}
	if err := refusal.Check(at+".name", limits.Text(q.GetName(), limits.NameLen)); err != nil {
		return err
	}
	gate := comparegate.Query()
	gate.Advisory = q.GetAdvisory()
	gate.AfterPromotionSeconds = q.GetAfterPromotionSeconds() // rejected with its own error
	if comparegate.IsCheck(q) && !proto.Equal(q, gate) {
		return refusal.Field(at, "is the compare gate, which accepts only no_max_value and advisory, and requires the first")
	}
	provider := providerOf(q)
	if err := refusal.Check(at+".provider", limits.Name(provider)); err != nil {
		return err
	}
	if n := proto.Size(q.GetConfig()); n > limits.PluginConfigLen {
		return refusal.Field(at+".config", "has %d bytes: the limit is %d", n, limits.PluginConfigLen)
	}
	if err := checkSource(at, provider, q); err != nil {
		return err
	}
	if t := q.GetTimeoutMs(); t > limits.MaxTestTimeoutMS || t > limits.MaxQueryTimeoutMS && q.GetWhen() == continuous {
		return refusal.Field(at+".timeout_ms", "must be at most %d ms, or %d ms for a check that runs once, got %d", limits.MaxQueryTimeoutMS, limits.MaxTestTimeoutMS, t)
	}
	return checkBounds(at, q)
}

// checkSource checks what a query asks and whom. Only the Prometheus provider
// needs both; for others config may say it all.
func checkSource(at, provider string, q *donav1.AnalysisQuery) error {
	prometheus := provider == defaultProvider
	paired := q.GetConfig().GetFields()["numerator"].GetStringValue() != ""
	if q.GetQuery() == "" && prometheus && !paired {
		return refusal.Field(at+".query", "is empty: the prometheus provider requires an instant query")
	}
	if n := len(q.GetQuery()); n > limits.QueryLen {
		return refusal.Field(at+".query", "has %d bytes: the limit is %d", n, limits.QueryLen)
	}
	raw := q.GetPrometheusUrl()
	if raw == "" && !prometheus {
		return nil
	}
	if n := len(raw); n > limits.URLLen {
		return refusal.Field(at+".prometheus_url", "has %d bytes: the limit is %d", n, limits.URLLen)
	}
	u, err := url.Parse(raw)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" {
		return refusal.Field(at+".prometheus_url", "is not an http:// or https:// URL with a host")
	}
	if u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		// A rollout's record and status are read by many: no place for a password.
		return refusal.Field(at+".prometheus_url", "must not contain user info, a query or a fragment")
	}
	return nil
}

func checkBounds(at string, q *donav1.AnalysisQuery) error {
	for _, b := range []struct {
		field string
		value float64
	}{{"max_value", q.GetMaxValue()}, {"min_value", q.GetMinValue()}} {
		if math.IsNaN(b.value) || math.IsInf(b.value, 0) {
			return refusal.Field(at+"."+b.field, "must be a finite number, got %s", number(b.value))
		}
	}
	if hasMin(q) && !q.GetNoMaxValue() && q.GetMinValue() > q.GetMaxValue() {
		return refusal.Field(at+".min_value", "is %s, above max_value %s, so nothing can pass: set no_max_value for a lower bound only",
			number(q.GetMinValue()), number(q.GetMaxValue()))
	}
	return nil
}

// CheckControl refuses a request that no state could make right.
func CheckControl(req *donav1.ControlRolloutRequest) error {
	if err := refusal.Check("service", limits.Service(req.GetService())); err != nil {
		return err
	}
	_, known := opOf(req.GetAction())
	needsVariant := req.GetAction() == donav1.ControlRolloutRequest_ACTION_LIFT_QUARANTINE || req.GetAction() == donav1.ControlRolloutRequest_ACTION_ROLLBACK_TO
	accept := req.GetAction() == donav1.ControlRolloutRequest_ACTION_ACCEPT_DIFFERENCE
	if !known && !needsVariant && !accept {
		return refusal.Field("action", "must be PAUSE, RESUME, APPROVE, PROMOTE_STEP, PROMOTE_ALL, ABORT, ROLLBACK, ROLLBACK_TO, ACCEPT_DIFFERENCE or LIFT_QUARANTINE, got %d", req.GetAction())
	}
	if err := refusal.Check("reason", limits.Text(req.GetReason(), limits.ReasonLen)); err != nil {
		return err
	}
	if accept {
		return checkAccept(req)
	}
	if needsVariant {
		return refusal.Check("variant", limits.Name(req.GetVariant()))
	}
	return nil
}
