package service_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/service"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (w *world) expectPrimaryState(want donav1.Primary_State, part string) *donav1.Primary {
	w.tb.Helper()
	primary := w.connectionStatus().Connections.Primaries[0]
	if primary.State != want || !strings.Contains(primary.Problem, part) {
		w.tb.Errorf("the primary is %v, want %v with %q", primary, want, part)
	}
	return primary
}

func TestOnlyCallersShowWhetherASilentPrimaryServes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		reports := service.NewReports(w.plane, discardCalls{}, time.Now, nil)
		callAfter := func(wait time.Duration, success bool) {
			time.Sleep(wait)
			call := &donav1.CallOutcome{Service: "web", Variant: "v1", EndpointId: "m", Success: success, UnixMs: time.Now().UnixMilli()}
			_, _, err := reports.Take(t.Context(), service.Reporter{}, &donav1.StatsBatch{Calls: []*donav1.CallOutcome{call}})
			must(t, err)
		}
		w.register(instance("m", "v1", "tcp mtls"))
		w.register(instance("a", "v1", "tcp mtls"))
		w.expectPrimaryState(donav1.Primary_STATE_AVAILABLE, "")
		w.end("m")
		callAfter(time.Second, true) // a session that ended with the primary's death
		primary := w.expectPrimaryState(donav1.Primary_STATE_SILENT, "check whether it runs")
		if primary.Endpoint.GetAddress() != "m.test:80" {
			t.Errorf("the table would have %v", primary.Endpoint)
		}
		callAfter(30*time.Second, true)
		if primary := w.expectPrimaryState(donav1.Primary_STATE_SILENT_SERVING, "callers still connect"); strings.Contains(primary.Problem, "--primary") {
			t.Errorf("a switch is suggested: %s", primary.Problem)
		}
		time.Sleep(2 * time.Minute)
		w.expectPrimaryState(donav1.Primary_STATE_SILENT, "check whether it runs")
		callAfter(time.Second, false)
		w.expectPrimaryState(donav1.Primary_STATE_DOWN, "promote a in the database and run dona policy set web --primary a")
	})
}

func TestAReplacementIsInThePrimarysBoundary(t *testing.T) {
	w := newWorld(t)
	w.defineRegions("eu=europe us=america")
	w.register(instance("m", "v1", "tcp eu"))
	w.register(instance("u", "v1", "tcp us"))
	w.register(instance("far", "v1", "tcp us"))
	w.register(instance("broken", "v1", "tcp eu crashed"))
	w.act("leave m")
	europe := func() *donav1.Primary { return w.connectionStatus().Connections.Primaries[1] }
	if got := europe(); got.Endpoint.GetId() != "m" || !strings.Contains(got.Problem, "no other endpoint could replace it") {
		t.Errorf("the primary is %v", got)
	}
	w.register(instance("near", "v1", "tcp eu"))
	if got := europe(); !strings.HasSuffix(got.Problem, "--primary near") {
		t.Errorf("the primary is %v", got)
	}
}
