package residencyreport

import (
	"cmp"
	"fmt"
	"strings"
)

// Findings returns a line for each flow that left or is unproven, the most serious first.
func (r *Report) Findings() (lines []string) {
	for _, f := range mergeFlows(r.Flows) {
		if severity(f.status.Tone) > severity("unproven") {
			break
		}
		lines = append(lines, fmt.Sprintf("%s from %s in %s to %s in %s: %s", counted(f.Count, "call"),
			cmp.Or(f.Caller, "unnamed callers"), cmp.Or(f.CallerRegion, "an unknown region"),
			f.Service, cmp.Or(f.EndpointRegion, "an unknown region"), strings.ToLower(f.status.Label)))
	}
	return lines
}

// GapSummaries returns a line for each reason of a gap.
func (r *Report) GapSummaries() (lines []string) {
	for _, group := range r.gapGroups() {
		first := group.Gaps[0]
		line := group.Title + ": " + cmp.Or(first.Subject(), spanText(first.Span)+" UTC")
		if len(group.Gaps) > 1 {
			line += fmt.Sprintf(", and %d more", len(group.Gaps)-1)
		}
		lines = append(lines, line)
	}
	return lines
}
