package poolserve

import (
	"testing"

	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/internal/spec/proxycheck"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// The vendor queues connections, and those beyond the sixteenth wait for too long.
func TestExplicitConcurrencyKeepsQueuedProxies(t *testing.T) {
	entries := make([]proxylist.Entry, 60)
	plan := newSchedule(entries, false, func(line string) { t.Errorf("unexpected wait: %s", line) })
	passed := 0
	for done := 0; done < len(entries); {
		var inFlight []proxylist.Entry
		for e, ok := plan.start(); ok; e, ok = plan.start() {
			inFlight = append(inFlight, e.Entry)
		}
		if len(inFlight) == 0 {
			t.Fatalf("nothing starts after %d results", done)
		}
		for i, e := range inFlight {
			reply := &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_SUCCESS}
			if i >= proxycheck.MinWindow {
				reply = &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_FAILURE, ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT}
			}
			for _, c := range plan.finish(checked{Entry: e, reply: reply}) {
				done++
				if c.reply.Result == controlplanev1.HealthObservation_RESULT_SUCCESS {
					passed++
				}
			}
		}
	}
	if passed != len(entries) {
		t.Errorf("%d of %d proxies passed", passed, len(entries))
	}
}
