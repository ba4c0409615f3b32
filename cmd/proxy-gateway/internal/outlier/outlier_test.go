package outlier

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/sdk/worker"
)

func TestTrialsStretchAndSkip(t *testing.T) {
	now, routing := time.Unix(1e9, 0), &worker.Routing{Name: "all"}
	d := New(Config{Failures: 1, Now: func() time.Time { return now }}, func(*worker.Routing) []string { return []string{"a", "b", "c"} })
	fail := func(trial Trial) {
		failures := []Failure{{Outcome: worker.Outcome{ProxyID: "a"}, Cause: Proxy}}
		d.Record(&Result{Routing: routing, Trial: trial, Advice: &Advice{}, Failures: failures, ProxyID: "b"})
	}
	next := func(skip bool) (trial Trial) {
		for i := 0; i < trialSpacing && trial.ProxyID() == ""; i++ {
			trial = d.Trial(routing, "shop.example", Plain, true, func(string) bool { return skip })
		}
		return trial
	}
	fail(Trial{})
	for _, want := range []int{1, 2, 4, 5} {
		now = now.Add(2 * time.Minute)
		if trial := next(true); trial.ProxyID() != "" {
			t.Fatal("a request that skips the proxy got its trial")
		}
		trial := next(false)
		if trial.ProxyID() != "a" || trial.Stretch != want {
			t.Fatalf("got %+v, want a stretch of %d", trial, want)
		}
		fail(trial)
	}
}
