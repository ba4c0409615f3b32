//go:build faults

package rollouts

import (
	"fmt"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The host dies before, during and after each transition of a deployment. Each action
// is stored with its audit entry or not at all, and a restart ends the deployment
// exactly once.
func TestDeliveryCrashPoints(t *testing.T) {
	systest.Long(t)
	const (
		recreate  = donav1.StartDeploymentRequest_STRATEGY_RECREATE
		blueGreen = donav1.StartDeploymentRequest_STRATEGY_BLUE_GREEN
		canary    = donav1.StartDeploymentRequest_STRATEGY_CANARY
	)
	for _, c := range []struct {
		strategy donav1.StartDeploymentRequest_Strategy
		points   []string
		weights  string
		failing  bool // the canary fails
	}{
		{recreate, []string{"delivery.before-step:1", "delivery.inside-step:1", "delivery.after-step:1"}, "v2=100 v1=0", false},
		{blueGreen, []string{"delivery.before-step:1", "delivery.inside-step:1", "delivery.after-step:1"}, "v2=100 v1=0", false},
		// The second delivery step ends the deployment, inside the last of the rollout's
		// three transitions: two steps and the promotion.
		{canary, []string{
			"delivery.before-step:1", "delivery.inside-step:1", "delivery.after-step:1", "delivery.inside-step:2",
			"rollout.before-step:1", "rollout.inside-step:2", "rollout.after-step:2", "rollout.before-step:3", "rollout.inside-step:3", "rollout.after-step:3",
		}, "v2=100 v1=0", false},
		// The rollback is the second step of the rollout.
		{canary, []string{"rollout.before-step:2", "rollout.inside-step:2", "delivery.inside-step:2", "rollout.after-step:2"}, "v2=0 v1=100", true},
	} {
		for _, point := range c.points {
			t.Run(fmt.Sprint(c.strategy, " ", point, map[bool]string{true: " rolled back"}[c.failing]), func(t *testing.T) {
				t.Parallel()
				h := systest.NewHost(t)
				h.CrashAt(point)
				h.Launch()
				s := newDeployer(t, h)
				s.failing.Store(c.failing)
				s.startEndpoints("v1")
				s.awaitEndpoints("v1")
				d := s.deploy(s.release("2", "v2"), c.strategy)
				s.startEndpoints("v2")
				h.AwaitCrash()
				if l := ledger.Verify(t, h); l.Deployments[d.Id] == nil {
					t.Errorf("the deployment was acknowledged, and is not in the audit log")
				}
				h.Serve()
				end := donav1.Deployment_STATE_SUCCEEDED
				if c.failing {
					end = donav1.Deployment_STATE_ROLLED_BACK
				}
				if got := s.await(d.Id, end); weightsOf(got) != c.weights {
					t.Errorf("it ended with weights %s, want %s", weightsOf(got), c.weights)
				}
				h.Kill()
				l := ledger.Verify(t, h)
				if audited := l.Deployments[d.Id]; audited.State != strings.TrimPrefix(end.String(), "STATE_") || audited.Ends != 1 || len(l.Rollouts) != 1 || len(l.Deployments) != 1 {
					t.Errorf("the audit log has %+v, of %d deployments and %d rollouts", audited, len(l.Deployments), len(l.Rollouts))
				}
			})
		}
	}
}
