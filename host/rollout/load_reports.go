package rollout

import (
	"fmt"
	"strings"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const loadReportsName = "built-in xDS coverage"

// timed counts the calls that were reported individually. Calls from xDS load reports
// count as requests and errors, but are in no latency bucket.
func timed(h *statev1.Histogram) uint64 { return min(total(h.GetCounts()), h.GetRequests()) }

func loadReported(h *statev1.Histogram) uint64 { return h.GetRequests() - timed(h) }

// loadReportsCheck names the rollout's settings that load reports cannot feed. Limits on
// time hold the step until other callers have supplied the minimum number of requests.
func (s State) loadReportsCheck(e Evidence) (c Check, applies bool) {
	spec, canary := s.Plan.spec, e.Traffic.Step.Canary
	var settings []string
	if spec.GetMaxLatencyMs() > 0 {
		settings = append(settings, "--max-latency")
	}
	if spec.GetMaxLatencyRatio() > 0 {
		settings = append(settings, "--max-latency-ratio")
	}
	if spec.GetHangSeconds() > 0 {
		settings = append(settings, "--hang-after")
	}
	needsTimes := len(settings) > 0
	if len(spec.GetSuccessStatuses()) > 0 {
		settings = append(settings, "--success-status")
	}
	if len(settings) == 0 || loadReported(canary) == 0 {
		return c, false
	}
	c = Check{Name: loadReportsName, Provider: gateProvider, Verdict: Pass, Detail: fmt.Sprintf(
		"%s cannot apply to the %d of %d requests from xDS clients, which report no latency or status",
		strings.Join(settings, ", "), loadReported(canary), canary.GetRequests())}
	if n := s.Plan.Gate.Needs(Counts{Requests: timed(canary)}); needsTimes && n > 0 && s.share() > 0 {
		c = c.with(Missing, "%s; send %d more through the SDK or dona proxy, or use a query instead", c.Detail, n)
	}
	return c, true
}

// explainLoadReports adds to a breach of the error limit how xDS calls were classified.
func explainLoadReports(c Check, e Evidence) Check {
	if c.Verdict == Breach && loadReported(e.Traffic.Step.Canary)+loadReported(e.Traffic.Late.Canary) > 0 {
		c.Detail += fmt.Sprintf("; for xDS clients, every status except OK and every failover is a failure (stable: %s)", failures(e.Traffic.Step.Stable))
	}
	return c
}
