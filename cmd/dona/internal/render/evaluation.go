package render

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/plugins/trial/replay"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Field formats a named value, which may have several lines or none.
func Field(name, value string) (lines []string) {
	for line := range strings.Lines(value) {
		lines, name = append(lines, fmt.Sprintf("%-9s %s", name, Clean(strings.TrimRight(line, "\r\n")))), ""
	}
	return lines
}

func evaluatedValue(r *donav1.CheckEvaluation) string {
	if !r.HasValue {
		return ""
	}
	return fmt.Sprintf("%.4g", r.Value)
}

func evaluatedVerdict(r *donav1.CheckEvaluation) string {
	switch {
	case r.Verdict != donav1.Verdict_VERDICT_UNSPECIFIED:
		return Verdict(r.Verdict)
	case strings.HasPrefix(r.Detail, replay.ErrCheck.Error()):
		return "ERROR"
	}
	return "SKIPPED"
}

// DryRun shows each check with its queries and its response.
func DryRun(results []*donav1.CheckEvaluation) (lines []string) {
	for _, r := range results {
		title := fmt.Sprintf("%s, for %s %s", r.Name, r.Service, r.CanaryVariant)
		if r.Advisory {
			title += " (advisory)"
		}
		lines = append(lines, Field("check", title)...)
		for _, setting := range slices.Sorted(maps.Keys(r.Queries)) {
			lines = append(lines, Field(Clean(setting), r.Queries[setting])...)
		}
		lines = slices.Concat(lines, Field("verdict", evaluatedVerdict(r)), Field("value", evaluatedValue(r)), Field("detail", r.Detail), Field("response", r.Response), []string{""})
	}
	if len(results) == 0 {
		lines = append(lines, "there are no checks besides the gate")
	}
	return append(lines, "dry run: nothing was changed")
}

// Rollouts is the table of a service's rollouts.
func (s Style) Rollouts(rollouts []*donav1.RolloutDetail) []string {
	t := &table{}
	t.add("ID", "STARTED", "CANARY", "STABLE", "OUTCOME", "REASON")
	for _, r := range rollouts {
		st := r.GetStatus()
		t.add(Clean(st.GetId()), time.UnixMilli(r.StartedUnixMs).UTC().Format(time.RFC3339), Clean(st.GetCanaryVariant()), Clean(st.GetStableVariant()), State(st.GetState()), Clean(st.GetReason()))
	}
	return t.lines(s)
}

// Replay shows the verdicts of each check beside the real outcomes. The results of a check are adjacent.
// thresholds names the checks that were replayed on all their measured values.
func (s Style) Replay(results []*donav1.CheckEvaluation, thresholds []string) (lines []string) {
	for len(results) > 0 {
		name, t := results[0].Name, &table{}
		t.add("CANARY", "OUTCOME", "VERDICT", "STEP", "VALUE", "DETAIL")
		var missed, stricter, undecided []string
		for ; len(results) > 0 && results[0].Name == name; results = results[1:] {
			r, step := results[0], "-"
			if r.Step > 0 {
				step = fmt.Sprint(r.Step)
			}
			t.add(Clean(r.CanaryVariant), State(r.Outcome), evaluatedVerdict(r), step, dash(evaluatedValue(r)), Clean(r.Detail))
			switch pass, breach := r.Verdict == donav1.Verdict_VERDICT_PASS, r.Verdict == donav1.Verdict_VERDICT_BREACH; {
			case pass && r.Outcome == donav1.RolloutStatus_STATE_ROLLED_BACK:
				missed = append(missed, r.CanaryVariant)
			case breach && r.Outcome == donav1.RolloutStatus_STATE_PROMOTED:
				stricter = append(stricter, r.CanaryVariant)
			case !pass && !breach:
				undecided = append(undecided, r.CanaryVariant)
			}
		}
		list := func(variants []string) string { return Clean(cmp.Or(strings.Join(variants, ", "), "none")) }
		if len(lines) > 0 {
			lines = append(lines, "")
		}
		lines = slices.Concat(lines, []string{"check " + Clean(name)}, t.lines(s))
		if !slices.Contains(thresholds, name) {
			lines = append(lines, "the replay saw only the end of each step; a live check also judges a step's first few requests")
		}
		lines = append(lines, fmt.Sprintf("missed rollbacks: %s; new rollbacks: %s; undecided: %s", list(missed), list(stricter), list(undecided)))
	}
	return lines
}
