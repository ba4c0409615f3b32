package rollout_test

import (
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestRollbackNamesTheTimeout(t *testing.T) {
	for _, code := range []string{"timeout", "500"} {
		inVirtualTime(t, request(), func(*world) {}, func(w *world) {
			w.serveFor(1)
			call := &donav1.CallOutcome{Service: svc, Variant: "v2", CallerService: "edge", Code: code, Count: 1000, UnixMs: time.Now().UnixMilli()}
			w.update(func(tx store.Tx) error { return w.c.Report(tx, svc, []*donav1.CallOutcome{call}, time.Now()) })
			w.serveFor(2)
			if r := w.record(); r.State != donav1.RolloutStatus_STATE_ROLLED_BACK || strings.Contains(r.Reason, "--upstream-timeout") != (code == "timeout") {
				t.Errorf("%s: %v: %s", code, r.State, r.Reason)
			}
		})
	}
}
