package render

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestPathsInReportsAreText(t *testing.T) {
	const route = "GET /*/`|<img src=x>[a](b)@all\x1b[2J\u202e\n# end"
	traffic := &donav1.ComparedTraffic{Route: route, Canary: &donav1.Cohort{Requests: 1}}
	st := &donav1.RolloutStatus{Reason: route, Difference: route, Analysis: []*donav1.AnalysisResult{{Detail: route, Verdict: donav1.Verdict_VERDICT_BREACH}}}
	d := &donav1.RolloutDetail{Status: st, Comparison: &donav1.Comparison{Routes: []*donav1.ComparedTraffic{traffic}, Accepted: []string{route}}}
	for _, lines := range [][]string{Style{}.RolloutReport(d), MarkdownReport(d), Style{}.Block(Rollout{Status: st}), {Line(Rollout{Status: st})}} {
		if text := strings.Join(lines, " "); strings.ContainsAny(text, "\x1b\u202e\n") || !strings.Contains(text, "<img src=x>") {
			t.Errorf("the path is missing or has control characters: %q", text)
		}
	}
	markdown := strings.Join(MarkdownReport(d), "\n")
	if markup := regexp.MustCompile("`[^`|\n]+`").ReplaceAllString(markdown, ""); strings.ContainsAny(markup, "`*<[@") {
		t.Errorf("a path is outside a code span:\n%s", markdown)
	}
}

func TestReportOfAnotherGate(t *testing.T) {
	d := &donav1.RolloutDetail{EndedUnixMs: 2500}
	for _, at := range []int64{1000, 2000, 3000} {
		d.Points = append(d.Points, &donav1.RolloutPoint{UnixMs: at, Stable: &donav1.VariantStats{Requests: 30}, Canary: &donav1.VariantStats{Requests: 10, Errors: 2}})
	}
	const want = "| All routes | requests | 60 | 20 |\n|  | failure | 0 | 4 (20%) |"
	if got := strings.Join(MarkdownReport(d), "\n"); !strings.Contains(got, want) {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestCountdownPrintsALineEachMinute(t *testing.T) {
	var printed Printed
	var lines []string
	for elapsed := range uint32(241) {
		r := Rollout{Status: &donav1.RolloutStatus{State: donav1.RolloutStatus_STATE_PROGRESSING, SecondsLeft: 240 - elapsed, DwellMs: 1000 * uint64(elapsed)}}
		if printed.Add(Mark(r)) {
			lines = append(lines, Line(r))
		}
	}
	if len(lines) != 4 || !strings.HasSuffix(lines[0], "; about 4 min left") {
		t.Errorf("printed %q", lines)
	}
}

func TestEndOfAHoldIsPrinted(t *testing.T) {
	const progressing, holding = donav1.RolloutStatus_STATE_PROGRESSING, donav1.RolloutStatus_STATE_HOLDING
	var printed Printed
	var got []bool
	for _, state := range []donav1.RolloutStatus_State{progressing, holding, holding, progressing, progressing, holding, progressing} {
		got = append(got, printed.Add(Mark(Rollout{Status: &donav1.RolloutStatus{State: state}})))
	}
	if want := []bool{true, true, false, true, false, false, false}; !slices.Equal(got, want) {
		t.Errorf("printed %v, want %v", got, want)
	}
}

func TestLineOfTheCompareGate(t *testing.T) {
	const found = "GET /cart returned 404 for 3 of 3 visitors"
	check := &donav1.AnalysisResult{Name: comparegate.CheckName}
	st := &donav1.RolloutStatus{State: donav1.RolloutStatus_STATE_PROGRESSING, Analysis: []*donav1.AnalysisResult{check}}
	expect := func(detail string, times int) {
		t.Helper()
		check.Detail = detail
		if line := Line(Rollout{Status: st}); strings.Count(line, detail) != times {
			t.Errorf("want %q %d times in %q", detail, times, line)
		}
	}
	check.Cause = donav1.AnalysisResult_CAUSE_EARLIER_STEP
	expect("stale: measured in another step", 0)
	check.Cause = donav1.AnalysisResult_CAUSE_OTHER
	expect(found, 1)
	st.State, st.Reason, check.Verdict = donav1.RolloutStatus_STATE_ROLLED_BACK, found, donav1.Verdict_VERDICT_BREACH
	expect(found, 1)
}

func TestReportCountsEachVisitorOnce(t *testing.T) {
	missing := &donav1.SymptomCount{Symptom: "not-found", Requests: 50, Clients: []uint64{16}, Visitors: 7}
	canary := &donav1.Cohort{Requests: 100, Clients: 23, StickyClients: 23, Visitors: 8, Symptoms: []*donav1.SymptomCount{missing}}
	d := &donav1.RolloutDetail{Comparison: &donav1.Comparison{
		RejectedRoutes: []*donav1.ComparedTraffic{{Route: "GET /shop/*.js", Canary: canary}},
	}}
	const want = "| `GET /shop/*.js` | requests | 0 | 100 |\n|  | visitors | 0 | 8 |\n|  | not-found | 0 | 50 (50%), 7 visitors |"
	if got := strings.Join(MarkdownReport(d), "\n"); !strings.Contains(got, want) {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
