package render

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"google.golang.org/protobuf/encoding/prototext"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	goBackCommand = "dona rollout rollback web --to v1"
	acceptCommand = "dona rollout accept web --variant v2 --difference 'failure:POST /notes/new'"
)

func brokenSave(t *testing.T) *donav1.StatusReply {
	t.Helper()
	reply := &donav1.StatusReply{}
	err := prototext.Unmarshal([]byte(`
		config {service: "web"}
		warnings: ["the route fails", "no sticky sessions"]
		health {summary: "an outage" failing: true alarms: ["a test runs", "the certificate expires"]}
		rollout {
			service: "web" stable_variant: "v1" canary_variant: "v2" state: STATE_PROGRESSING steps: [25, 100] step_percent: 25 seconds_left: 120
			reason: "a long reason" warnings: ["the route fails", "no sticky sessions"]
			analysis {name: "queue" verdict: VERDICT_BREACH advisory: true detail: "900 jobs"}
			analysis {name: "New error" verdict: VERDICT_MISSING detail: "a quoted check"}
			summary {
				level: LEVEL_WARNING headline: "saving fails on v2" stage: "step 1 of 2, at 25%"
				evidence {label: "POST /notes/new" text: "v2: 9 of 10 requests failed (500), for 4 users" old_text: "v1: 3 of 3 retries worked"}
				evidence {label: "New error" text: "KeyError at views.py:12"}
				now: "Failed users retry on v1, and Dodona rolls back if that keeps working."
				actions {kind: KIND_GO_BACK label: "Go back" command: "`+goBackCommand+`"}
				actions {kind: KIND_ACCEPT label: "It is intended" command: "`+acceptCommand+`"}
				details: ["the route fails", "a test runs"]
			}
		}`), reply)
	if err != nil {
		t.Fatal(err)
	}
	return reply
}

func TestSummaryGivesTheLeastTimeWithoutAnEstimate(t *testing.T) {
	st := brokenSave(t).GetRollout()
	st.Summary.MinSecondsLeft = 600
	if got, want := progress(st), "Stage: step 1 of 2, at 25%; about 2 min left"; got != want {
		t.Errorf("with an estimate: got %q, want %q", got, want)
	}
	st.SecondsLeft = 0
	if got, want := progress(st), "Stage: step 1 of 2, at 25%; at least 10 min left"; got != want {
		t.Errorf("without an estimate: got %q, want %q", got, want)
	}
}

func TestSummaryLayout(t *testing.T) {
	for width, want := range map[int]string{
		100: `web: saving fails on v2                                              [warning]

  POST /notes/new  v2: 9 of 10 requests failed (500), for 4 users
                   v1: 3 of 3 retries worked
  New error        KeyError at views.py:12

  Failed users retry on v1, and Dodona rolls back if that keeps working.
  Stage: step 1 of 2, at 25%; about 2 min left

  Go back         ` + goBackCommand + `
  It is intended  ` + acceptCommand,
		40: `web: saving fails on v2       [warning]

  POST /notes/new
    v2: 9 of 10 requests failed (500),
    for 4 users
    v1: 3 of 3 retries worked
  New error
    KeyError at views.py:12

  Failed users retry on v1, and Dodona
  rolls back if that keeps working.
  Stage: step 1 of 2, at 25%; about 2
  min left

  Go back
    ` + goBackCommand + `
  It is intended
    ` + acceptCommand,
	} {
		if got := strings.Join(Style{Width: width}.Summary(brokenSave(t).GetRollout()), "\n"); got != want {
			t.Errorf("with %d columns, got\n%s\nwant\n%s", width, got, want)
		}
	}
}

func TestSummaryBreaksNoCommand(t *testing.T) {
	st := brokenSave(t).GetRollout()
	st.Summary.Now = "The check is missing, so run: dona plugin list --json"
	for width := 1; width <= 120; width++ {
		text := strings.Join(Style{Width: width}.Summary(st), "\n") + "\n"
		for _, command := range []string{goBackCommand, acceptCommand, "dona plugin list --json"} {
			if !strings.Contains(text, " "+command+"\n") {
				t.Fatalf("with %d columns, no line ends with %s:\n%s", width, command, text)
			}
		}
	}
}

func TestSummaryReplacesOnlyWhatItCovers(t *testing.T) {
	reply, terminal := brokenSave(t), Style{Width: 100}
	status := strings.Join(slices.Concat(terminal.StatusLead(reply), terminal.Status(reply)), "\n")
	release := strings.Join(terminal.Release(RolloutOf(reply)), "\n")
	report := strings.Join(terminal.RolloutReport(&donav1.RolloutDetail{Status: reply.GetRollout()}), "\n")
	for _, text := range []string{status, release} {
		if !strings.HasPrefix(text, "web: saving fails on v2") {
			t.Errorf("the summary does not lead:\n%s", text)
		}
		expectCounts(t, text, 0, "a long reason", "a quoted check", "the route fails", "a test runs")
		expectCounts(t, text, 1, "no sticky sessions", "900 jobs", "PROGRESSING")
	}
	expectCounts(t, status, 1, "FAILING: an outage", "the certificate expires")
	expectCounts(t, report, 1, "a long reason", "the route fails", "a test runs")
}

func expectCounts(t *testing.T, text string, want int, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if got := strings.Count(text, part); got != want {
			t.Errorf("%q appears %d times, want %d:\n%s", part, got, want, text)
		}
	}
}

func TestPipeOnlyGainsTaggedLines(t *testing.T) {
	for name, show := range map[string]func(*donav1.StatusReply) []string{
		"status":         func(r *donav1.StatusReply) []string { return append(Style{}.StatusLead(r), Style{}.Status(r)...) },
		"rollout status": func(r *donav1.StatusReply) []string { return Style{}.Release(RolloutOf(r)) },
	} {
		reply := brokenSave(t)
		got := show(reply)
		reply.Rollout.Summary = nil
		want := show(reply)
		others := slices.DeleteFunc(slices.Clone(got), func(line string) bool { return strings.HasPrefix(line, "  summary  ") })
		sameEnds := got[0] == want[0] && got[len(got)-1] == want[len(want)-1]
		if !slices.Equal(others, want) || !sameEnds {
			t.Errorf("%s: got\n%s\nwithout a summary:\n%s", name, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		expectCounts(t, strings.Join(got, "\n"), 1, "web: saving fails on v2 [warning]", acceptCommand)
	}
}

func TestPipeOffersACommandOnce(t *testing.T) {
	const approve = "dona rollout approve web"
	st := &donav1.RolloutStatus{Service: "web", AwaitingApproval: true, Summary: &donav1.ReleaseSummary{
		Actions: []*donav1.ReleaseSummary_Action{{Command: approve}, {Command: "dona rollout abort web"}},
	}}
	expectCounts(t, strings.Join(Style{}.Release(Rollout{Status: st}), "\n"), 1, approve, "dona rollout abort web")
}

func TestOverviewNamesServicesWithAFinding(t *testing.T) {
	quiet := &donav1.ServiceSummary{Rollout: &donav1.RolloutStatus{Service: "blog", Summary: &donav1.ReleaseSummary{Headline: "v2 is live"}}}
	replies := []*donav1.ServiceSummary{quiet, {Rollout: brokenSave(t).Rollout}, {}}
	text := strings.Join(Style{Width: 80}.Attention(replies), "\n")
	expectCounts(t, text, 1, "web: saving fails on v2", "dona status web")
	expectCounts(t, text, 0, "blog")
	if lines := (Style{}).Attention(replies); len(lines) > 0 {
		t.Errorf("the table in a pipe gains %q", lines)
	}
}

func TestOverviewStartsWithFailingUsers(t *testing.T) {
	var replies []*donav1.ServiceSummary
	for _, summary := range []*donav1.ReleaseSummary{
		{Headline: "third", Level: donav1.ReleaseSummary_LEVEL_WARNING},
		{Headline: "second", Level: donav1.ReleaseSummary_LEVEL_FAILED},
		{Headline: "first", Level: donav1.ReleaseSummary_LEVEL_NOTICE, UsersFailing: true},
	} {
		summary.NeedsAttention = true
		replies = append(replies, &donav1.ServiceSummary{Rollout: &donav1.RolloutStatus{Service: "web", Summary: summary}})
	}
	text := strings.Join(Style{Width: 80}.Attention(replies), " ")
	if !regexp.MustCompile("first.*second.*third").MatchString(text) {
		t.Errorf("got %s", text)
	}
}

func TestSummaryStaysText(t *testing.T) {
	const odd = "a\x1b[2J\x1b]0;title\a\u009b\r\n\b\u202e\u2066\u2028\x7fz"
	st := &donav1.RolloutStatus{Service: odd, Summary: &donav1.ReleaseSummary{
		Level: donav1.ReleaseSummary_LEVEL_FAILED, Headline: odd, Now: odd + " dona " + odd, Stage: odd, Details: []string{odd},
		Evidence: []*donav1.ReleaseSummary_Evidence{{Label: odd, Text: odd, OldText: odd}},
		Actions:  []*donav1.ReleaseSummary_Action{{Label: odd, Command: odd}},
	}}
	for _, width := range []int{0, 20, 400} {
		style := Style{Width: width}
		lines := slices.Concat(style.Release(Rollout{Status: st}), style.Attention([]*donav1.ServiceSummary{{Rollout: st}}),
			style.RolloutReport(&donav1.RolloutDetail{Status: st}))
		for _, line := range lines {
			if strings.ContainsFunc(line, func(r rune) bool { return !unicode.IsPrint(r) }) {
				t.Errorf("with %d columns, a line has a control character: %q", width, line)
			}
		}
		expectCounts(t, strings.Join(style.Summary(st), "\n"), 10, Clean(odd))
	}
}
