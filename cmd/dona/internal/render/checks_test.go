package render

import (
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/prototext"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestStatusAndReportShowApplicableChecks(t *testing.T) {
	const (
		common = `service: "web" stable_variant: "v1" canary_variant: "v2" requests_needed: 20
			analysis {name: "built-in gate" verdict: VERDICT_PASS bound: "no absolute limit" cause: CAUSE_NO_LIMIT} `
		unmeasured = `analysis {name: "built-in comparison" detail: "not measured yet" cause: CAUSE_NOT_MEASURED} `
		rehearsed  = `step_percent: 5 analysis {name: "built-in rehearsal" verdict: VERDICT_PASS detail: "no difference on 1 page"} `
		idle       = `analysis {name: "built-in comparison" verdict: VERDICT_PASS detail: "no requests were compared with v1" cause: CAUSE_NOTHING_COMPARED} `
		collecting = `analysis {name: "built-in comparison" detail: "too few"} reason: "step 1 of 2; built-in comparison: MISSING too few" `
		running    = `state: STATE_PENDING analysis {name: "smoke" running_since_unix: 1 detail: "running on host a, for at most 5m0s`
	)
	for name, c := range map[string]struct{ status, want, unwanted string }{
		"first run":   {unmeasured + running + `" cause: CAUSE_RUNNING}`, "RUNNING", "(?i)missing|comparison"},
		"retry":       {running + `; the last attempt: timeout" cause: CAUSE_RETRYING}`, "MISSING.*timeout", "RUNNING"},
		"no visitors": {rehearsed + idle + "state: STATE_PROGRESSING", "PASS.*1 page", "missing|comparison"},
		"collecting":  {rehearsed + collecting + "state: STATE_PROGRESSING", "WAITING.*too few", "(?i)missing"},
		"holding":     {rehearsed + collecting + "state: STATE_HOLDING", "MISSING.*too few", "WAITING"},
		"baking":      {rehearsed + `state: STATE_PROMOTED bake {summary: "v2 is baking"}`, "v2 is baking", "lift"},
		"failed bake": {rehearsed + `state: STATE_ROLLED_BACK cause: CAUSE_BREACH_AFTER_PROMOTION reason: "after the promotion, it failed"`, "(?s)it failed.*dona rollout (report|lift) web", "PASS|no requests"},
	} {
		st := new(donav1.RolloutStatus)
		if err := prototext.Unmarshal([]byte(common+c.status), st); err != nil {
			t.Fatal(err)
		}
		want, unwanted := regexp.MustCompile(c.want), regexp.MustCompile("built-in gate|"+c.unwanted)
		for _, lines := range [][]string{Style{}.Block(Rollout{Status: st}), Style{}.RolloutReport(&donav1.RolloutDetail{Status: st, Current: true})} {
			if text := strings.Join(lines, "\n"); !want.MatchString(text) || unwanted.MatchString(text) {
				t.Errorf("%s: want %q and not %q in:\n%s", name, want, unwanted, text)
			}
		}
	}
}

func TestResultsOfAnEndedRolloutShowTheirAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ago := func(d time.Duration) int64 { return time.Now().Add(-d).Unix() }
		const pass = donav1.Verdict_VERDICT_PASS
		st := &donav1.RolloutStatus{
			State: donav1.RolloutStatus_STATE_PROMOTED, EndedUnix: ago(time.Hour),
			AfterPromotion: &donav1.AfterPromotionStatus{Summary: "orders checks v2"},
			Analysis: []*donav1.AnalysisResult{
				{Name: "lag", Verdict: pass, Detail: "low", CheckedUnix: ago(time.Hour + time.Second)},
				{Name: "orders", Verdict: pass, Detail: "many", CheckedUnix: ago(30 * time.Second), AfterPromotion: true},
				{Name: "built-in gate", Verdict: pass, Detail: "no errors"},
			},
		}
		for _, lines := range [][]string{Style{}.Block(Rollout{Status: st}), Style{}.RolloutReport(&donav1.RolloutDetail{Status: st})} {
			text := strings.Join(lines, "\n")
			for _, want := range []string{"low [measured 1h0m1s ago]", "many [after the promotion, measured 30s ago]", "no errors [measured 1h0m0s ago]", "orders checks v2"} {
				if !strings.Contains(text, want) {
					t.Errorf("%q is missing from:\n%s", want, text)
				}
			}
		}
	})
}
