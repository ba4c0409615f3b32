// Command local-first is an example strategy plugin. It keeps calls in one region up to that
// region's capacity, and sends the overflow to the others. An expression in the Expr language
// (github.com/expr-lang/expr) can narrow the preferred endpoints by zone and label.
package main

import (
	"cmp"
	"context"
	"math"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
	"google.golang.org/protobuf/types/known/durationpb"
)

type config struct {
	Region string  `json:"region" jsonschema:"minLength=1,description=preferred region"`
	Where  string  `json:"where,omitempty" jsonschema:"maxLength=1024,description=a condition on zone and labels that preferred endpoints also satisfy"`
	Full   float64 `json:"full,omitempty" jsonschema:"exclusiveMinimum=0,maximum=1,description=utilization at which calls spill over to other regions; 0.7 by default"`
}

// assumedCapacity is the number of concurrent calls that fill an endpoint which registered
// without a capacity and reports no utilization.
const assumedCapacity = 10

type localFirst struct{}

func main() { plugin.Serve(plugin.StrategyOf("local-first", "0.1.0", localFirst{})) }

func (localFirst) Configure(_ context.Context, c config) error {
	_, err := c.preferred(nil)
	return err
}

// Compile gives the preferred endpoints their full weight. The others get a part of theirs, which
// grows from nothing when the region's utilization is at Full, to all when it is at 100%. A variant
// without a preferred endpoint keeps its weights, or it could not be released.
func (localFirst) Compile(ctx context.Context, req *pluginv1.CompileRequest) (*pluginv1.CompileReply, error) {
	c, _ := plugin.Config[config](ctx)
	local, err := c.preferred(req.GetCandidates())
	if err != nil {
		return nil, err
	}
	full := cmp.Or(c.Full, 0.7)
	busy, weights := uint64(0), uint64(0) // of the region, in thousandths; whole numbers add up in any order
	hasLocal := map[string]bool{}         // by variant
	for _, x := range req.GetCandidates() {
		utilization := x.GetUtilization()
		if utilization == 0 && x.GetCapacity() == 0 {
			utilization = float64(x.GetActive()) / assumedCapacity
		}
		if local[x.GetId()] && utilization >= 0 {
			w := uint64(x.GetWeight())
			busy, weights = busy+w*uint64(1000*min(utilization, 1)), weights+w
			hasLocal[x.GetVariant()] = true
		}
	}
	plan := &donav1.Plan{Algorithm: donav1.Algorithm_ALGORITHM_LEAST_CONNECTIONS, Weights: map[string]uint32{}}
	reply := &pluginv1.CompileReply{Plan: plan, RefreshAfter: durationpb.New(5e9)} // loads change without an event
	if weights == 0 {
		return reply, nil
	}
	spill := 0.0
	if load := float64(busy) / float64(1000*weights); load > full {
		spill = min((load-full)/max(1-full, 0.01), 1)
	}
	for _, x := range req.GetCandidates() {
		if !local[x.GetId()] && hasLocal[x.GetVariant()] {
			plan.Weights[x.GetId()] = uint32(min(math.Ceil(spill*float64(x.GetWeight())), 1_000_000))
		}
	}
	return reply, nil
}
