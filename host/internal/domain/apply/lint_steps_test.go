package apply

import (
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestWarningAboutCustomSteps(t *testing.T) {
	const warning = "rollout: with custom steps, the compare gate requires only 20 canary requests instead of waiting for 700; " +
		"to wait for them, add evidence_wait: 10m"
	for keys, want := range map[string]string{
		"gate: compare, step: 1m":                                           warning,
		"gate: compare, steps: [25, 100]":                                   warning,
		"gate: compare, steps: [5, 20, 50, 100]":                            warning,
		"gate: compare, steps: [{percent: 5, duration: 1h}, 100], step: 1s": warning,
		"gate: compare, step: 1m, min_requests: 100":                        "only 100 of the canary's requests in each step",

		"gate: compare": "",
		"gate: compare, steps: [5, {percent: 25, approve: true, duration: 30s}, 50, 100]": "",
		"gate: compare, step: 1m, evidence_wait: 2m":                                      "",
		"gate: compare, step: 1m, min_requests: 700":                                      "",
		"gate: compare, step: 1m, no_traffic: true":                                       "",
		"gate: compare, step: 29s":                                                        "",
		"gate: compare, step: 1h, steps: [0, 95, 100]":                                    "", // no step has a control group
		"gate: sequential, step: 1m":                                                      "",
	} {
		reply, err := Validate(&donav1.ApplyRequest{Files: []*donav1.ServiceFile{{Name: "web.yaml", Content: withRollout(keys)}}})
		if err != nil || len(reply.Problems) > 0 {
			t.Fatalf("%q is rejected: %v %v", keys, err, reply)
		}
		got := strings.Join(reply.Services[0].Warnings, "\n")
		if !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%q warns %q, want %q", keys, got, want)
		}
	}
}
