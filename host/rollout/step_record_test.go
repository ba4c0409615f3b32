package rollout_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/replay"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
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
