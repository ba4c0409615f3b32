package rollout_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// The backend shows each sample 25 s late. The rollout has one step of 10 s.
func TestDelay(t *testing.T) {
	const lag, never = 25 * time.Second, time.Hour
	for name, c := range map[string]struct {
		delay       uint32
		fault, stop time.Duration // since the step began
		want        donav1.RolloutStatus_State
	}{
		"healthy":                  {30, never, never, donav1.RolloutStatus_STATE_PROMOTED},
		"fault in the last second": {30, 9 * time.Second, never, donav1.RolloutStatus_STATE_ROLLED_BACK},
		"data stops halfway":       {30, never, 5 * time.Second, donav1.RolloutStatus_STATE_HOLDING},
		"delay is too short":       {5, never, never, donav1.RolloutStatus_STATE_HOLDING},
	} {
		for _, interval := range []uint32{0, 7, 10} {
			t.Run(fmt.Sprint(name, "/", interval), func(t *testing.T) {
				q := latency()
				q.Query, q.MaxValue, q.DelaySeconds, q.IntervalSeconds = "errors[{{elapsed}}]", 0.5, c.delay, interval
				inVirtualTime(t, request(withQuery(q), func(r *donav1.StartRolloutRequest) { r.Steps = []uint32{100} }), func(w *world) {
					began := time.Now()
					w.analyzer.real = map[string]func(*pluginv1.EvaluateRequest) rollout.Measurement{
						"prometheus": func(req *pluginv1.EvaluateRequest) rollout.Measurement {
							switch newest := min(time.Since(began)-lag, c.stop); {
							case newest < req.StepStartedAt.AsTime().Sub(began):
								return rollout.Measurement{Verdict: rollout.Missing, Detail: "no series: the query matched nothing"}
							case newest >= c.fault:
								return rollout.Measurement{Value: 1, HasValue: true}
							}
							return rollout.Measurement{HasValue: true}
						},
					}
				}, func(w *world) {
					w.serveFor(90)
					if r := w.record(); r.State != c.want {
						t.Errorf("%v, want %v: %s", r.State, c.want, r.Reason)
					}
					for _, e := range w.chain() {
						if e.Kind == "rollout.hold" && c.want != donav1.RolloutStatus_STATE_HOLDING {
							t.Errorf("held: %v", e.Detail)
						}
					}
				})
			})
		}
	}
}
