package rollout_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/plugins/trial/replay"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestRecordKeepsASpikeBetweenTransitions(t *testing.T) {
	q := latency()
	q.MaxValue = 10
	measure := func(w *world, v float64) { w.analyzer.say("latency", rollout.Measurement{Value: v, HasValue: true}) }
	inVirtualTime(t, request(withQuery(q)), func(w *world) { measure(w, 1) }, func(w *world) {
		w.serveFor(13)
		measure(w, 7)
		w.serveFor(3)
		measure(w, 1)
		w.serveFor(9)
		expect := func(limit float64, want string) {
			t.Helper()
			w.view(func(tx store.ReadTx) error {
				records, err := w.c.Records(tx, svc)
				if err != nil {
					return err
				}
				r := replay.Rollout(records.Rollouts[0], &donav1.AnalysisQuery{Name: "latency", MaxValue: limit}, replay.Threshold)
				if got := fmt.Sprintln(r.Outcome, r.Verdict, r.Step, r.Detail); !strings.Contains(got, want) {
					t.Errorf("limit %v: got %q, want %q", limit, got, want)
				}
				return nil
			})
		}
		expect(5, "STATE_PROMOTED VERDICT_BREACH 2 measured 1 to 7")
		expect(7, "VERDICT_PASS 2")
		key := "steps/" + svc + "/" + w.record().Id
		w.update(func(tx store.Tx) error { return tx.Put(key, []byte{0xff}) })
		expect(7, "VERDICT_UNSPECIFIED 0 cannot be replayed: 2 of its steps were not recorded")
	})
}

// The count is 0 during the delay, and then grows by 20 a second.
func TestRecordOmitsValuesThatWereTooEarly(t *testing.T) {
	q := latency()
	q.NoMaxValue, q.MaxValue, q.HasMinValue, q.MinValue, q.DelaySeconds = true, 0, true, 50, 5
	count := func(req *pluginv1.EvaluateRequest) rollout.Measurement {
		return rollout.Measurement{Value: 20 * max(0, time.Since(req.StepStartedAt.AsTime()).Seconds()-2), HasValue: true}
	}
	inVirtualTime(t, request(withQuery(q)), func(w *world) {
		w.analyzer.real = map[string]func(*pluginv1.EvaluateRequest) rollout.Measurement{"prometheus": count}
	}, func(w *world) {
		w.serveFor(36)
		w.view(func(tx store.ReadTx) error {
			records, err := w.c.Records(tx, svc)
			if err != nil {
				return err
			}
			for limit, want := range map[float64]string{50: "STATE_PROMOTED VERDICT_PASS", 150: "VERDICT_BREACH"} {
				bound := &donav1.AnalysisQuery{Name: q.Name, NoMaxValue: true, HasMinValue: true, MinValue: limit}
				r := replay.Rollout(records.Rollouts[0], bound, replay.Threshold)
				if got := fmt.Sprintln(r.Outcome, r.Verdict, r.Detail); !strings.Contains(got, want) {
					t.Errorf("min %v: got %q, want %q", limit, got, want)
				}
			}
			return nil
		})
	})
}
