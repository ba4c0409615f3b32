package rollout_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

type notInstalled struct{ *fakeAnalyzer }

func (notInstalled) Available(string) error { return rollout.ErrUnknownProvider }

// onTwoHosts runs a rollout of two 30 s steps. h1 passes the query; h2 starts first.
func onTwoHosts(t *testing.T, second func(*world) rollout.Analyzer, fn func(w *world, stop map[string]func())) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, newMemStore(time.Now), time.Now)
		w.endpoints("v2", 1)
		w.analyzer.say("latency", rollout.Measurement{Value: 0.1, HasValue: true})
		q := latency()
		q.IntervalSeconds = 10
		w.start(request(withQuery(q), func(r *donav1.StartRolloutRequest) { r.StepSeconds = 30 }))
		stop := map[string]func(){}
		for i, analyzer := range []rollout.Analyzer{second(w), w.analyzer} {
			host := []string{"h2", "h1"}[i]
			ctx, cancel := context.WithCancel(t.Context())
			stop[host] = cancel
			go rollout.New(rollout.Options{Store: w.store, Service: w.plane, Audit: w.log, Analyzer: analyzer, HostID: host}).Run(ctx)
			time.Sleep(300 * time.Millisecond)
		}
		fn(w, stop)
	})
}

func (w *world) serveFor(seconds int) {
	for range seconds {
		_, version := w.weights()
		w.report("v2", 50, 0, version)
		time.Sleep(time.Second)
	}
}

func TestOneHostEvaluatesEachQuery(t *testing.T) {
	onTwoHosts(t, func(w *world) rollout.Analyzer { return w.analyzer }, func(w *world, stop map[string]func()) {
		w.serveFor(25)
		if n, a := w.analyzer.questions(), w.status().Analysis[0]; n != 3 || a.HostId != "h2" || a.Verdict != donav1.Verdict_VERDICT_PASS {
			t.Errorf("%d evaluations in 25 s, the last: %v", n, a)
		}
		stop["h2"]()
		w.analyzer.say("latency", rollout.Measurement{Verdict: rollout.Breach, Value: 100, HasValue: true, Detail: "too slow"})
		w.serveFor(10)
		st := w.status()
		if a := st.Analysis[0]; st.State != donav1.RolloutStatus_STATE_ROLLED_BACK || a.HostId != "h1" || a.Detail != "too slow; value 100 (bound: at most 0.5)" {
			t.Errorf("after a failover: %v", st)
		}
	})
}

func TestIncapableHostDoesNotHoldARollout(t *testing.T) {
	misconfigured := newFakeAnalyzer()
	misconfigured.errs["latency"] = errors.New("401")
	for _, second := range []rollout.Analyzer{notInstalled{newFakeAnalyzer()}, misconfigured} {
		onTwoHosts(t, func(*world) rollout.Analyzer { return second }, func(w *world, _ map[string]func()) {
			w.serveFor(80)
			if r := w.record(); r.State != donav1.RolloutStatus_STATE_PROMOTED || r.Transitions != 4 {
				t.Errorf("%T: %v after %d transitions: %s", second, r.State, r.Transitions, r.Reason)
			}
		})
	}
	onTwoHosts(t, func(*world) rollout.Analyzer { return notInstalled{newFakeAnalyzer()} }, func(w *world, stop map[string]func()) {
		stop["h1"]()
		w.serveFor(40)
		if st := w.status(); st.State != donav1.RolloutStatus_STATE_HOLDING || !strings.Contains(st.Reason, `"prometheus" is not installed on host h2`) {
			t.Errorf("without a capable host: %v", st)
		}
	})
}
