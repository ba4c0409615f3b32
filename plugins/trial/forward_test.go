package trial

import (
	"context"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/probe"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestATrialForwardsACheckAgain(t *testing.T) {
	const address = "db.test:5432"
	forwarded := 0
	ctx := probe.WithForwarder(t.Context(), func(_ context.Context, _ *structpb.Struct, req *pluginv1.CheckRequest, _ probe.CheckFunc) (probe.Observation, error) {
		if req.EndpointAddress == address {
			forwarded++
		}
		return probe.Observation{Result: controlplanev1.HealthObservation_RESULT_SUCCESS}, nil
	})
	var recent RecentProbes
	req := &pluginv1.CheckRequest{EndpointAddress: address, Level: controlplanev1.CheckLevel_CHECK_LEVEL_BASIC, Timeout: durationpb.New(time.Second)}
	if _, err := recent.Check(ctx, probe.New(nil), "pg", nil, req); err != nil {
		t.Fatal(err)
	}
	targets, err := recent.Targets(t.Context(), plugins.ID{Kind: plugins.KindProbe, Name: "pg"})
	if err != nil || len(targets) != 1 {
		t.Fatalf("got the targets %v: %v", targets, err)
	}
	targets[0].call(t.Context(), nil)
	if forwarded != 2 {
		t.Errorf("%d of 2 checks were forwarded", forwarded)
	}
}
