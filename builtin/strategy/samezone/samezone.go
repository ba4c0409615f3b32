// Package samezone is the built-in strategy that keeps calls in the caller's zone, and
// spills over to other zones as far as that zone is too small or failing. Package builtin
// registers it.
package samezone

import (
	"context"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/internal/routing/spill"
	"github.com/dodona-project/dodona/plugins/strategy"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// Name is the plugin's name.
const Name = "same-zone"

// Config is what an operator can set.
type Config struct {
	MaxUtilization float64 `json:"max_utilization,omitempty" jsonschema:"exclusiveMinimum=0,maximum=1,description=utilization of a zone at which calls spill over; 0.8 by default"`
	MaxSkew        float64 `json:"max_skew,omitempty" jsonschema:"minimum=1,maximum=1000,description=multiple of the average load at which calls spill over while utilization is unknown; 2 by default"`
}

// Strategy implements the plugin.
type Strategy struct{}

// Configure accepts every configuration that fits the schema.
func (Strategy) Configure(context.Context, Config) error { return nil }

// Compile returns least connections, with shares for each zone that has callers or endpoints.
func (Strategy) Compile(ctx context.Context, req *pluginv1.CompileRequest) (*pluginv1.CompileReply, error) {
	config, _ := plugin.Config[Config](ctx)
	p := &donav1.Plan{Strategy: Name, Algorithm: donav1.Algorithm_ALGORITHM_LEAST_CONNECTIONS}
	if !strings.HasPrefix(req.GetScope(), "service/") {
		return &pluginv1.CompileReply{Plan: p}, nil
	}
	p.ZonePlans = spill.Plans(req, spill.Options{MaxUtilization: config.MaxUtilization, MaxSkew: config.MaxSkew, MaxPlans: strategy.MaxZonePlans})
	return &pluginv1.CompileReply{Plan: p, RefreshAfter: durationpb.New(spill.Refresh(len(req.GetCandidates())))}, nil
}
