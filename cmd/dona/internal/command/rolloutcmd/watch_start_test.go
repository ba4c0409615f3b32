package rolloutcmd

import (
	"regexp"
	"strings"
	"testing"
	"time"
)

const refusedStart = `state: STATE_HELD automatic: true cause: CAUSE_QUEUED starting: true
	reason: "waiting: its rollout has not started yet; endpoint a is not healthy yet: connection refused"`

func setPatience(t *testing.T, patience time.Duration) {
	usual := startupPatience
	startupPatience = patience
	t.Cleanup(func() { startupPatience = usual })
}

func TestWatchPrintsOneLinePerEvent(t *testing.T) {
	setPatience(t, time.Hour)
	const (
		rolling = `state: STATE_ROLLING_OUT rollout {id: "r1" service: "web" stable_variant: "v1" canary_variant: "v2" steps: [10, 100] `
		pending = rolling + `state: STATE_PENDING reason: "waiting for `
		running = pending + `built-in rehearsal (running on host a, for at most 11m0s)"`
		step    = rolling + `state: STATE_PROGRESSING analysis {name: "built-in rehearsal" verdict: VERDICT_PASS detail: "no difference"} `
	)
	_, stdout, _ := watchScript(t, "", "state: STATE_UNKNOWN", refusedStart,
		pending+`an eligible endpoint of v2; 1 not healthy yet: connection refused" cause: CAUSE_STARTING}`,
		pending+`built-in rehearsal (not measured yet)"}`,
		running+`}`,
		running+` analysis {name: "built-in rehearsal" running_since_unix: 1 cause: CAUSE_RUNNING}}`,
		step+"step_percent: 10}", step+"step_index: 1 step_percent: 100}",
		"state: STATE_SERVING outcome: OUTCOME_PROMOTED")
	const want = `web: waiting for v2 to start
web v1 -> v2 PENDING; waiting for built-in rehearsal
web v2 rehearsal: no difference
web v1 -> v2 PROGRESSING step 1/2 at 10 %
web v1 -> v2 PROGRESSING step 2/2 at 100 %
web v2 SERVING
`
	if got := regexp.MustCompile(`(?m)^[\d:]+ `).ReplaceAllString(stdout, ""); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestWatchThatEndsDuringTheStartShowsWhy(t *testing.T) {
	_, stdout, _ := watchScript(t, "", refusedStart, "an invalid status, which fails the stream")
	if strings.Count(stdout, "waiting for v2 to start; endpoint a is not healthy yet: connection refused") != 1 {
		t.Errorf("want the cause once in:\n%s", stdout)
	}
}

func TestWatchOfAnUnknownVariantSuggestsCheckingTheNames(t *testing.T) {
	_, stdout, _ := watchScript(t, "", "state: STATE_UNKNOWN", "an invalid status, which fails the stream")
	if !strings.Contains(stdout, "check both names with: dona status web") {
		t.Errorf("want the advice in:\n%s", stdout)
	}
}

func TestSlowStartIsShownWithoutAnotherStatus(t *testing.T) {
	setPatience(t, time.Millisecond)
	var q quietStart
	shown := make(chan struct{})
	q.Lock()
	q.withhold(func() error {
		close(shown)
		return nil
	})
	q.Unlock()
	select {
	case <-shown:
	case <-time.After(time.Minute):
		t.Fatal("the status is still withheld")
	}
}

func TestWatchWaitsForACorrectedFirstVersion(t *testing.T) {
	usual := restartPatience
	restartPatience = time.Millisecond
	t.Cleanup(func() { restartPatience = usual })
	const crashed = `state: STATE_HELD outcome: OUTCOME_ROLLED_BACK cause: CAUSE_CRASHED_AT_STARTUP reason: "it crashed at startup: exit status 2"`
	for later, want := range map[string]int{crashed: 1, "state: STATE_SERVING outcome: OUTCOME_PROMOTED": 0} {
		if exit, stdout, _ := watchScript(t, "", crashed, "", later, later); exit != want {
			t.Errorf("exit %d, want %d:\n%s", exit, want, stdout)
		}
	}
}
