package rollout_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// The query counts errors since the step began, and the canary logs 10 a second.
func TestStepCompletesOnAMeasurementOfItsWholeDuration(t *testing.T) {
	for _, interval := range []uint32{0, 1, 6, 9, 10} {
		for limit, want := range map[float64]donav1.RolloutStatus_State{
			95:  donav1.RolloutStatus_STATE_ROLLED_BACK,
			105: donav1.RolloutStatus_STATE_PROMOTED,
		} {
			t.Run(fmt.Sprintf("interval=%d/limit=%v", interval, limit), func(t *testing.T) {
				q := latency()
				q.IntervalSeconds, q.MaxValue = interval, limit
				inVirtualTime(t, request(withQuery(q)), func(w *world) {
					w.analyzer.real = map[string]func(*pluginv1.EvaluateRequest) rollout.Measurement{
						"prometheus": func(req *pluginv1.EvaluateRequest) rollout.Measurement {
							window := time.Since(req.StepStartedAt.AsTime())
							if window < time.Second {
								t.Errorf("measured a window of %v", window)
							}
							return rollout.Measurement{Value: 10 * window.Seconds(), HasValue: true}
						},
					}
				}, func(w *world) {
					w.serveFor(22) // the final measurements do not wait for the interval
					if r := w.record(); r.State != want {
						t.Errorf("%v, want %v: %s", r.State, want, r.Reason)
					}
					for _, e := range w.chain() {
						if e.Kind == "rollout.hold" {
							t.Errorf("held: %v", e.Detail)
						}
					}
				})
			})
		}
	}
}

func TestFinalMeasurementRespectsRetryAfter(t *testing.T) {
	q := latency()
	q.IntervalSeconds = 10
	inVirtualTime(t, request(withQuery(q)), func(w *world) {
		w.analyzer.say("latency", rollout.Measurement{Value: 0.1, HasValue: true, RetryAfter: 13 * time.Second})
	}, func(w *world) {
		w.serveFor(13)
		if n, r := w.analyzer.questions(), w.record(); n != 1 || r.StepIndex != 0 {
			t.Errorf("after 13 s: %d measurements, step %d", n, r.StepIndex)
		}
		w.serveFor(2)
		if n, r := w.analyzer.questions(), w.record(); n != 2 || r.StepIndex != 1 {
			t.Errorf("after 15 s: %d measurements, step %d", n, r.StepIndex)
		}
	})
}
