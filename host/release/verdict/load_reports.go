package verdict

import (
	"fmt"
	"strings"

	"github.com/dodona-project/dodona/host/release/callstats"
)

// loadReports names the rollout's settings that xDS load reports cannot feed. Limits on time
// hold the step until other callers have supplied the minimum number of requests.
func (in *Input) loadReports() (c Check, applies bool) {
	spec, canary := in.Plan.Spec, in.Traffic.Step.Canary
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
	if len(settings) == 0 || callstats.LoadReported(canary) == 0 {
		return c, false
	}
	c = Check{Name: loadReportsName, Provider: Provider}
	c = c.with(Pass, "%s cannot apply to the %d of %d requests from xDS clients, which report no latency or status",
		strings.Join(settings, ", "), callstats.LoadReported(canary), canary.GetRequests())
	if n := in.Plan.Limit.Needs(callstats.Timed(canary)); needsTimes && n > 0 && in.Share > 0 {
		c = c.with(Missing, "%s; send %d more through the SDK or dona proxy, or use a query instead", c.Detail, n)
	}
	return c, true
}

// explainLoadReports adds to a breach of the error limit how xDS calls were classified.
func (in *Input) explainLoadReports(c Check) Check {
	t := in.Traffic
	if c.Verdict == Breach && callstats.LoadReported(t.Step.Canary)+callstats.LoadReported(t.Late.Canary) > 0 {
		c.Detail += fmt.Sprintf("; for xDS clients, every status except OK and every failover is a failure (stable: %s)", callstats.Failures(t.Step.Stable))
	}
	return c
}
