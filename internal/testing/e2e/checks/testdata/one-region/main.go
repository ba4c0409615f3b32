// Command one-region is a strategy that gives no traffic to endpoints outside eu while that
// region has any, whatever their variant.
package main

import (
	"context"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

func main() { plugin.Serve(plugin.Strategy("one-region", "0.1.0", compile)) }

func compile(_ context.Context, req *pluginv1.CompileRequest) (*pluginv1.CompileReply, error) {
	plan := &donav1.Plan{Algorithm: donav1.Algorithm_ALGORITHM_ROUND_ROBIN, Weights: map[string]uint32{}}
	for _, c := range req.GetCandidates() {
		if c.GetRegion() != "eu" {
			plan.Weights[c.GetId()] = 0
		}
	}
	if len(plan.Weights) == len(req.GetCandidates()) {
		clear(plan.Weights)
	}
	return &pluginv1.CompileReply{Plan: plan}, nil
}
