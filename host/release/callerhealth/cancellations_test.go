package callerhealth

import (
	"math/rand/v2"
	"testing"
	"time"

	windows "github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// healthAfterCall reports one call to the tracker and to the windows, and waits for half a second.
func healthAfterCall(t *testing.T, tracker *Tracker, abandoned bool) (h *donav1.ServiceHealth) {
	t.Helper()
	one := []*donav1.CallOutcome{{Variant: "v2", EndpointId: "e", Success: !abandoned, LatencyUs: 5e6, UnixMs: time.Now().UnixMilli()}}
	report := Report{Service: "web", Calls: one}
	if abandoned {
		report = Report{Service: "web", Abandoned: one}
	}
	tracker.Observe(report)
	status := &donav1.StatusReply{Config: &donav1.ConfigSnapshot{Service: "web", Endpoints: []*donav1.Endpoint{{Variant: "v2", LbWeight: 1}}}}
	err := tracker.store.Update(t.Context(), store.Soft, func(tx store.Tx) error {
		err := windows.Add(tx, windows.Rollout{}, windows.Batch{Service: "web", Calls: one, Abandoned: abandoned, Received: time.Now()})
		if err == nil {
			status.Stats, err = windows.Stats(tx, "web", time.Now())
		}
		if err == nil {
			h, err = Explain(tx, released{}, status)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second / 2)
	return h
}

func TestOnlyUnusualCancellationsAreFailures(t *testing.T) {
	for _, c := range []struct{ usual, hanging float64 }{{0, 0.3}, {0, 1}, {0.33, 1}, {0.73, 1}} {
		twoHosts(t, func(t *testing.T, a, _ *Tracker) {
			random := rand.New(rand.NewPCG(1, 1))
			for i := range 300 {
				h := healthAfterCall(t, a, random.Float64() < c.usual)
				if i > 20 && (h.Failing || len(h.Causes) > 0) {
					t.Fatalf("%+v: after %d usual calls: %v", c, i, h)
				}
			}
			var h *donav1.ServiceHealth
			for range 80 {
				h = healthAfterCall(t, a, random.Float64() < c.hanging)
			}
			alarm := len(a.Alarms()) > 0
			if !h.Failing || len(h.Causes) != 1 || alarm != (c.hanging == 1) {
				t.Errorf("%+v: during the hang: %v; alarm: %t", c, h, alarm)
			}
		})
	}
}
