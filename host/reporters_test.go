package host_test

import (
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/testwait"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

func TestOnlyListedReportersCanRollBack(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r := start(t, nil)
	conn := r.dial()
	control := donav1.NewControlPlaneClient(conn)
	client, err := dona.Dial(ctx, r.grpc)
	check(t, err)
	defer func() { _ = client.Close() }()
	for variant, address := range map[string]string{"v1": "127.0.0.1:81", "v2": "127.0.0.1:82"} {
		registration, err := client.Register(ctx, dona.OwnEndpoint{Service: "web", ID: variant, Address: address, Variant: variant})
		check(t, err)
		check(t, registration.Wait(ctx))
	}
	_, err = control.SetServicePolicy(ctx, &donav1.SetServicePolicyRequest{Service: "web", Reporters: []string{"edge", "shop"}})
	check(t, err)
	_, err = control.StartRollout(ctx, &donav1.StartRolloutRequest{Service: "web", CanaryVariant: "v2", StableVariant: "v1",
		Steps: []uint32{50, 100}, StepSeconds: 600, MaxErrorPercent: 5, MinRequests: 10})
	check(t, err)
	var latest *donav1.StatusReply
	rollout := func() *donav1.RolloutStatus {
		latest, err = control.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		check(t, err)
		return latest.Rollout
	}
	testwait.Until(t, "the first step", func() bool { return rollout().GetState() == donav1.RolloutStatus_STATE_PROGRESSING })
	report := func(caller string, success bool, count uint32) {
		_, err := control.ReportStats(ctx, &donav1.StatsBatch{Calls: []*donav1.CallOutcome{{Service: "web", Variant: "v2", CallerService: caller,
			Success: success, Count: count, LatencyUs: 1000, UnixMs: time.Now().UnixMilli(), ConfigVersion: latest.Config.Version}}})
		check(t, err)
	}

	report("stranger", false, 100)
	report("", false, 100)
	report("edge", true, 7)
	report("shop", false, 20)
	testwait.Until(t, "the rollback", func() bool { return rollout().GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK })
	if reason := rollout().GetReason(); !strings.Contains(reason, "20 of 27") || !strings.HasSuffix(reason, "reported by shop (20 of 20 failed), edge (0 of 7 failed)") {
		t.Errorf("the reason is %q", reason)
	}
}
