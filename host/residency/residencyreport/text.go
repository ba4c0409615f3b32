package residencyreport

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/protocol/residency"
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

// GapSummaries returns a line for each reason and risk of a gap, and for each exposed application.
func (r *Report) GapSummaries() (lines []string) {
	for _, group := range r.gapGroups() {
		if group.Reason == residency.Exposed {
			for _, g := range group.Gaps {
				lines = append(lines, fmt.Sprintf("Reachable without mTLS: %s, %s UTC. %s.", g.Subject(), spanText(g.Span), g.Effect()))
			}
			continue
		}
		first := group.Gaps[0]
		line := group.Title + ": "
		if subject := first.Subject(); subject != "" {
			line += subject + ", "
		}
		line += spanText(first.Span) + " UTC"
		if len(group.Gaps) > 1 {
			line += fmt.Sprintf(", and %d more", len(group.Gaps)-1)
		}
		lines = append(lines, line+". "+first.Effect()+".")
	}
	return lines
}

// Time formats Unix milliseconds for a reader who is no programmer.
func Time(ms int64) string { return time.UnixMilli(ms).UTC().Format("2 Jan 2006 15:04:05 UTC") }

// Number writes 1234567 as 1,234,567.
func Number(n uint64) string {
	text := strconv.FormatUint(n, 10)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

func counted(n uint64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return Number(n) + " " + noun + "s"
}

// list joins items as "a, b, and c".
func list(items []string) string {
	last := len(items) - 1
	if last < 2 {
		return strings.Join(items, " and ")
	}
	return strings.Join(items[:last], ", ") + ", and " + items[last]
}
