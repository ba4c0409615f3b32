package verdict

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Summary is the host's own description of the evidence that it sent to the compare gate's
// plugin. The plugin only has to return a verdict, so a user's plugin can replace it.
type Summary struct {
	comparison.Assessment
	Accepted []string `json:"accepted,omitempty"` // differences that are not compared
	Warm     bool     `json:"warm,omitempty"`     // the canary's cold start is over
	// WorstRoutes names the route on which stable has each symptom most often.
	WorstRoutes map[string]string `json:"worst_routes,omitempty"`
	// FailingRoute describes a route that keeps giving several users server errors, and works on stable.
	FailingRoute string `json:"failing_route,omitempty"`
	// MostlyFailed means that most of the canary's requests failed, at twice stable's rate or more.
	MostlyFailed bool `json:"mostly_failed,omitempty"`
	// Unsampled has the failures of both variants if no caller reports samples, and is otherwise nil.
	Unsampled *callstats.Rates `json:"unsampled,omitempty"`
	// Replaced means that the plugin is a user's own, and Passed that it then returned a pass.
	Replaced bool `json:"replaced,omitempty"`
	Passed   bool `json:"passed,omitempty"`
}

// Quote marks the result of a user's plugin. The host cannot know what that plugin has ruled out, so
// the plugin's detail takes the place of the host's account.
func (s *Summary) Quote(detail string, passed bool) {
	s.Replaced, s.Passed = true, passed
	s.Coverage = fmt.Sprintf("your %s plugin reported: %s", comparegate.Provider, text.Line(detail))
}

// Summarize describes a request to the plugin. If the plugin passed it, nothing is suspected.
func Summarize(req *pluginv1.EvaluateRequest, passed bool) Summary {
	c := req.GetComparison()
	s := Summary{Accepted: c.GetAccepted(), WorstRoutes: worstRoutes(c), MostlyFailed: mostlyFailed(c.GetAll()) || mostlyFailed(c.GetUnidentified())}
	s.Warm = !c.GetCold()
	if passed {
		s.Assessment = comparison.Measure(c, req.GetStableVariant())
	} else {
		s.Assessment = comparison.Assess(c, req.GetStepPercent(), req.GetStableVariant())
		if at := slices.IndexFunc(c.GetSuspectedRoutes(), comparison.FailsOnlyOnCanary); at >= 0 {
			s.FailingRoute = c.SuspectedRoutes[at].GetDetail()
		}
	}
	sampled := c.GetAll().GetCanary().GetRequests() + c.GetAll().GetStable().GetRequests()
	if unsampled := c.GetUnidentified(); sampled == 0 && unsampled != nil {
		s.Unsampled = &callstats.Rates{Canary: failuresOf(unsampled.GetCanary()), Stable: failuresOf(unsampled.GetStable())}
	}
	return s
}

func worstRoutes(c *donav1.Comparison) map[string]string {
	routes, most := map[string]string{}, map[string]uint64{}
	for _, route := range slices.Concat(c.GetRoutes(), c.GetRejectedRoutes()) {
		for _, count := range route.GetStable().GetSymptoms() {
			if symptom := count.GetSymptom(); count.GetRequests() > most[symptom] {
				routes[symptom], most[symptom] = route.GetRoute(), count.GetRequests()
			}
		}
	}
	return routes
}

func mostlyFailed(t *donav1.ComparedTraffic) bool {
	failures := failuresOf(t.GetCanary())
	for _, count := range t.GetCanary().GetSymptoms() {
		if count.GetSymptom() == classify.Failure.String() { // one client must not delay a release
			failures.Bad -= count.GetRepeatedRequests()
			failures.Total -= count.GetRepeatedRequests()
		}
	}
	canary := failures.Value()
	return canary > 0.5 && canary >= 2*failuresOf(t.GetStable()).Value()
}

func failuresOf(c *donav1.Cohort) callstats.Rate {
	r := callstats.Rate{Total: c.GetRequests()}
	for _, count := range c.GetSymptoms() {
		if count.GetSymptom() == classify.Failure.String() {
			r.Bad = count.GetRequests()
		}
	}
	return r
}

// Explains reports whether the summary accounts for a result without a verdict. Otherwise the
// plugin has a reason of its own, and the rollout holds.
func (s Summary) Explains() bool {
	return s.Concern != comparison.NoConcern || s.Suspected || s.Compared == 0
}
