package api_test

import (
	"context"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/planner"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A stored strategy may be one that does not compile.
func TestAStoredUnusableStrategyStaysAccepted(t *testing.T) {
	var upgraded atomic.Bool
	g := newGitops(t, serving(func(o *api.Options) {
		o.ControlPlane.Strategy = func(context.Context, string, *structpb.Struct) error {
			if !upgraded.Load() {
				return nil
			}
			return &refusal.Error{Kind: refusal.Invalid, Field: "strategy", Text: "is unusable", Cause: planner.ErrUnusable}
		}
	}))
	const file = "service: web\npolicy: {strategy: {plugin: hash, config: {source: header}}}\n"
	g.apply(file)
	upgraded.Store(true)

	g.expectWarning(g.expectUnchanged(file), "the host cannot use the stored strategy")
	g.expectWarning(g.apply(file+"flags: {f: {type: bool}}"), "the host cannot use the stored strategy")
	for source, want := range map[string]codes.Code{"header": codes.OK, "client_ip": codes.InvalidArgument} {
		config, err := structpb.NewStruct(map[string]any{"source": source})
		fatal(t, err)
		_, err = g.client.SetServicePolicy(ctx(t), &donav1.SetServicePolicyRequest{Service: "web", Strategy: "hash", StrategyConfig: config})
		if status.Code(err) != want {
			t.Errorf("setting the source %s returned %v, want %s", source, err, want)
		}
	}
}
