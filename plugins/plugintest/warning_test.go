package plugintest

import (
	"context"
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

func TestAPlanThatExcludesAVariantPassesWithAWarning(t *testing.T) {
	for name, c := range map[string]struct {
		excludes func(*pluginv1.Candidate) bool
		warns    bool
	}{
		"nothing":                       {func(*pluginv1.Candidate) bool { return false }, false},
		"a region":                      {func(c *pluginv1.Candidate) bool { return c.Region == "us" }, true},
		"a region, except for a canary": {func(c *pluginv1.Candidate) bool { return c.Region == "us" && c.Variant != "v2" }, false},
	} {
		target, err := InProcess(plugin.Strategy("test", "0.1.0", func(_ context.Context, req *pluginv1.CompileRequest) (*pluginv1.CompileReply, error) {
			plan := &donav1.Plan{Algorithm: donav1.Algorithm_ALGORITHM_ROUND_ROBIN, Weights: map[string]uint32{}}
			for _, candidate := range req.Candidates {
				if c.excludes(candidate) {
					plan.Weights[candidate.Id] = 0
				}
			}
			return &pluginv1.CompileReply{Plan: plan}, nil
		})).check()
		if err != nil {
			t.Fatal(err)
		}
		report := &Report{Results: []Result{perform(t.Context(), target, checkNamed(t, "plan"))}}
		text := strings.Join(report.Lines(), "\n")
		warned := strings.Contains(text, "warning: the plan gives no traffic to a variant whose only endpoint is in zone us-1")
		if report.Failed() != 0 || warned != c.warns {
			t.Errorf("excluding %s:\n%s", name, text)
		}
	}
}
