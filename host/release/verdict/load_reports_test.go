package verdict

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/dodona-project/dodona/host/release/callstats"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestGatesThatLoadReportsCannotFeed(t *testing.T) {
	calls := func(fromSDK uint64) *statev1.Histogram {
		h := &statev1.Histogram{}
		callstats.AddUntimed(h, 1000, true)
		callstats.Add(h, 20_000, fromSDK, true)
		return h
	}
	for _, c := range []struct {
		setting              string
		canarySDK, stableSDK uint64
		holds                bool
		detail               string
	}{
		{"", 0, 0, false, ""},
		{"max_latency_ms: 100", 0, 0, true, "--max-latency cannot apply to the 1000 of 1000"},
		{"max_latency_ms: 100", 1, 0, true, "send 19 more"},
		{"max_latency_ms: 100", 20, 0, false, "--max-latency cannot apply to the 1000 of 1020"},
		{"max_latency_ratio: 2", 500, 0, true, "stable: 0 of 10 required requests"},
		{"max_latency_ratio: 2", 500, 500, false, "--max-latency-ratio cannot apply"},
		{"hang_seconds: 5", 0, 0, true, "--hang-after cannot apply"},
		{`success_statuses: "NOT_FOUND"`, 0, 0, false, "--success-status cannot apply"},
	} {
		spec := &donav1.StartRolloutRequest{}
		if err := prototext.Unmarshal([]byte("steps: [50, 100] min_requests: 20 max_error_percent: 5 "+c.setting), spec); err != nil {
			t.Fatal(err)
		}
		step := Sample{calls(c.canarySDK), calls(c.stableSDK)}
		in := Input{Plan: PlanOf(spec), Progress: Progress{InStep: true, Share: 5000}, Counts: callstats.Failures(step.Canary), Traffic: Traffic{Step: step}, Fleet: Fleet{CanaryEndpoints: 1}}
		checks := in.TrafficChecks()
		has := func(v Verdict) bool { return slices.ContainsFunc(checks, func(c Check) bool { return c.Verdict == v }) }
		if has(Missing) != c.holds || has(Breach) || !strings.Contains(fmt.Sprint(checks), c.detail) {
			t.Errorf("%+v: %v", c, checks)
		}
	}
}
