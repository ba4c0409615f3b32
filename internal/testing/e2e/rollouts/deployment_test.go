package rollouts

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// deployer creates releases and deployments of the service "web", and reports calls of
// both variants.
type deployer struct {
	t           *testing.T
	h           *systest.Host
	ctx         context.Context
	client      donav1.ControlPlaneClient
	failing     atomic.Bool // whether calls of v2 fail
	stopReports func()
	stepSeconds uint32
}

// newDeployer requires a host that has been launched.
func newDeployer(t *testing.T, h *systest.Host) *deployer {
	s := &deployer{t: t, h: h, ctx: t.Context(), client: donav1.NewControlPlaneClient(h.Dial()), stepSeconds: 2}
	s.startReports()
	return s
}

func (s *deployer) startReports() { s.stopReports = workload.ReportCalls(s.t, s.client, &s.failing) }

func (s *deployer) startEndpoints(variant string) {
	workload.StartFleet(s.ctx, s.t, s.client, variant, 2)
}

// awaitEndpoints waits until a variant's endpoints are in the snapshot.
func (s *deployer) awaitEndpoints(variant string) {
	s.t.Helper()
	systest.Until(s.t, "the endpoints of "+variant, func() bool {
		n := 0
		for _, e := range s.status().GetConfig().GetEndpoints() {
			if e.Variant == variant {
				n++
			}
		}
		return n == 2
	})
}

func (s *deployer) release(version, variant string) *donav1.Release {
	s.t.Helper()
	a, err := s.client.RegisterArtifact(s.ctx, &donav1.RegisterArtifactRequest{Service: "web", Version: version, Digest: "sha256:" + strings.Repeat("0a", 32)}, grpc.WaitForReady(true))
	systest.Must(s.t, err)
	r, err := s.client.CreateRelease(s.ctx, &donav1.CreateReleaseRequest{Service: "web", ArtifactId: a.Id, Variant: variant})
	systest.Must(s.t, err)
	return r
}

func (s *deployer) deploy(r *donav1.Release, strategy donav1.StartDeploymentRequest_Strategy) *donav1.Deployment {
	s.t.Helper()
	req := &donav1.StartDeploymentRequest{ReleaseId: r.Id, Environment: "prod", Regions: []string{"eu"}, Strategy: strategy, ReadyTimeoutSeconds: 120}
	if strategy == donav1.StartDeploymentRequest_STRATEGY_CANARY {
		req.Canary = &donav1.StartRolloutRequest{StableVariant: "v1", Steps: []uint32{50, 100}, StepSeconds: s.stepSeconds, MaxErrorPercent: 10, MinRequests: 5}
	}
	d, err := s.client.StartDeployment(s.ctx, req)
	systest.Must(s.t, err)
	return d
}

// status returns nil while the host is unavailable.
func (s *deployer) status() *donav1.StatusReply {
	return workload.Status(s.ctx, s.client, "web")
}

// await waits for a state of the newest deployment, which must be id.
func (s *deployer) await(id string, state donav1.Deployment_State) (reply *donav1.StatusReply) {
	s.t.Helper()
	systest.Until(s.t, state.String(), func() bool {
		reply = s.status()
		if len(reply.GetDeployments()) == 0 {
			return false
		}
		d := reply.Deployments[0]
		if d.Id != id || d.State > donav1.Deployment_STATE_RUNNING && d.State != state {
			s.t.Fatalf("the deployment is %v; wanted %s of %s", d, state, id)
		}
		return d.State == state
	})
	return reply
}

// weightsOf formats the weights, such as "v2=0 v1=100".
func weightsOf(reply *donav1.StatusReply) (text string) {
	for _, w := range reply.GetConfig().GetWeights() {
		text += fmt.Sprintf(" %s=%d", w.Variant, w.Weight)
	}
	return strings.TrimSpace(text)
}

// restart kills the host, verifies its store and starts it again.
func (s *deployer) restart() *ledger.Ledger {
	s.t.Helper()
	s.h.Kill()
	l := ledger.Verify(s.t, s.h)
	s.h.Serve()
	return l
}

// A canary deployment succeeds although the host is killed in each of its states.
func TestCanaryDeployment(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	s := newDeployer(t, h)
	s.startEndpoints("v1")
	s.awaitEndpoints("v1")
	r := s.release("2", "v2")
	d := s.deploy(r, donav1.StartDeploymentRequest_STRATEGY_CANARY)
	if got := weightsOf(s.status()); d.State != donav1.Deployment_STATE_WAITING || got != "v2=0 v1=100" {
		t.Fatalf("it begins as %v with weights %s", d, got)
	}
	s.restart()
	if got := weightsOf(s.await(d.Id, donav1.Deployment_STATE_WAITING)); got != "v2=0 v1=100" {
		t.Errorf("after kill -9 it waits with weights %s", got)
	}
	s.startEndpoints("v2")
	s.await(d.Id, donav1.Deployment_STATE_RUNNING)
	systest.Until(t, "the first step", func() bool { return weightsOf(s.status()) == "v2=50 v1=50" })
	s.restart()
	if got := s.await(d.Id, donav1.Deployment_STATE_SUCCEEDED); weightsOf(got) != "v2=100 v1=0" || got.Rollout.State != donav1.RolloutStatus_STATE_PROMOTED ||
		!strings.Contains(got.Deployments[0].Reason, got.Rollout.Id) {
		t.Errorf("it ended as %v with weights %s and the rollout %v", got.Deployments, weightsOf(got), got.Rollout)
	}
	l := s.restart()
	if got := s.await(d.Id, donav1.Deployment_STATE_SUCCEEDED); weightsOf(got) != "v2=100 v1=0" || len(got.Deployments) != 1 {
		t.Errorf("after kill -9 it is %v with weights %s", got.Deployments, weightsOf(got))
	}
	if audited := l.Deployments[d.Id]; audited == nil || audited.State != "SUCCEEDED" || audited.Ends != 1 || len(l.Rollouts) != 1 {
		t.Errorf("the audit log has %+v, and %d rollouts", audited, len(l.Rollouts))
	}
	list, err := s.client.ListReleases(s.ctx, &donav1.ListReleasesRequest{Service: "web"})
	if err != nil || len(list.Releases) != 1 || list.Releases[0].Id != r.Id {
		t.Errorf("the releases are %v, %v", list, err)
	}
}

// The host is killed in each state of each step. The rollout holds while there are no
// reports, and is promoted in the end.
func TestCanaryDeploymentIsKilledAllTheWay(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	s := newDeployer(t, h)
	s.startEndpoints("v1")
	s.awaitEndpoints("v1")
	s.stopReports()
	s.stepSeconds = 4 // long enough to observe each state on a busy machine
	d := s.deploy(s.release("2", "v2"), donav1.StartDeploymentRequest_STRATEGY_CANARY)
	s.startEndpoints("v2")
	// at waits for a rollout state and weights, while the deployment is running.
	at := func(state donav1.RolloutStatus_State, weights string) *donav1.RolloutStatus {
		t.Helper()
		var got *donav1.StatusReply
		systest.Until(t, fmt.Sprint(state, " at ", weights), func() bool {
			got = s.status()
			return got.GetRollout().GetState() == state && weightsOf(got) == weights
		})
		if d := got.Deployments[0]; d.State != donav1.Deployment_STATE_RUNNING {
			t.Fatalf("the deployment of a rollout that is %s is %s", state, d.State)
		}
		return got.Rollout
	}
	const progressing, holding = donav1.RolloutStatus_STATE_PROGRESSING, donav1.RolloutStatus_STATE_HOLDING
	first := at(progressing, "v2=50 v1=50")
	s.restart()
	held := at(holding, "v2=50 v1=50")
	s.restart()
	if after := at(holding, "v2=50 v1=50"); after.Id != first.Id || after.DwellMs < held.DwellMs {
		t.Errorf("it held as %v, and after kill -9 as %v", held, after)
	}
	s.startReports()
	at(progressing, "v2=100 v1=0")
	s.stopReports()
	s.restart()
	at(holding, "v2=100 v1=0")
	s.restart()
	s.startReports()
	got := s.await(d.Id, donav1.Deployment_STATE_SUCCEEDED)
	if weightsOf(got) != "v2=100 v1=0" || got.Rollout.State != donav1.RolloutStatus_STATE_PROMOTED || got.Rollout.Id != first.Id {
		t.Errorf("it ended as %v with weights %s and the rollout %v", got.Deployments, weightsOf(got), got.Rollout)
	}
	l := s.restart()
	if audited := l.Deployments[d.Id]; audited == nil || audited.State != "SUCCEEDED" || audited.Ends != 1 || len(l.Rollouts) != 1 || l.Rollouts[first.Id].Ends != 1 {
		t.Errorf("the audit log has %+v, and of rollouts %+v", audited, l.Rollouts)
	}
	if got := s.await(d.Id, donav1.Deployment_STATE_SUCCEEDED); weightsOf(got) != "v2=100 v1=0" {
		t.Errorf("after kill -9 the weights are %s", weightsOf(got))
	}
}

// A failing variant is rolled back and stays quarantined after a kill.
func TestCanaryDeploymentRolledBack(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	s := newDeployer(t, h)
	s.failing.Store(true)
	s.startEndpoints("v1")
	s.startEndpoints("v2")
	s.awaitEndpoints("v1")
	s.awaitEndpoints("v2")
	d := s.deploy(s.release("2", "v2"), donav1.StartDeploymentRequest_STRATEGY_CANARY)
	got := s.await(d.Id, donav1.Deployment_STATE_ROLLED_BACK)
	if weightsOf(got) != "v2=0 v1=100" || len(got.Config.QuarantinedVariants) != 1 || !strings.Contains(got.Deployments[0].Reason, "was rolled back") {
		t.Errorf("it ended as %v with weights %s and quarantine %v", got.Deployments, weightsOf(got), got.Config.QuarantinedVariants)
	}
	l := s.restart()
	if got := weightsOf(s.await(d.Id, donav1.Deployment_STATE_ROLLED_BACK)); got != "v2=0 v1=100" {
		t.Errorf("after kill -9 the weights are %s", got)
	}
	if audited := l.Deployments[d.Id]; audited == nil || audited.State != "ROLLED_BACK" || audited.Ends != 1 {
		t.Errorf("the audit log has %+v", audited)
	}
	_, err := s.client.StartDeployment(s.ctx, &donav1.StartDeploymentRequest{ReleaseId: "web/1", Strategy: donav1.StartDeploymentRequest_STRATEGY_RECREATE})
	if status.Code(err) != codes.FailedPrecondition {
		t.Errorf("the quarantined variant again: %v", err)
	}
}

// Ingress rules and sharing survive a kill, and a denied caller stays denied.
func TestRulesOutliveTheHost(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	s := newDeployer(t, h)
	s.startEndpoints("v1")
	s.awaitEndpoints("v1")
	for _, prefix := range []string{"/", "/api", "/old"} {
		_, err := s.client.SetIngress(s.ctx, &donav1.SetIngressRequest{Service: "web", Host: "www.example.com", PathPrefix: prefix, AllowedRegions: []string{"eu"}})
		systest.Must(t, err)
	}
	_, err := s.client.SetIngress(s.ctx, &donav1.SetIngressRequest{Service: "web", Host: "www.example.com", PathPrefix: "/old", Delete: true})
	systest.Must(t, err)
	watch := func(caller string) error {
		stream, err := s.client.WatchConfig(s.ctx, &donav1.WatchConfigRequest{Service: "web", CallerService: caller}, grpc.WaitForReady(true))
		if err == nil {
			_, err = stream.Recv()
		}
		return err
	}
	systest.Must(t, watch("pay"))
	_, err = s.client.SetSharedService(s.ctx, &donav1.SetSharedServiceRequest{Service: "web", Consumers: []string{"shop"}})
	systest.Must(t, err)
	s.restart()
	var got *donav1.StatusReply
	systest.Until(t, "the status after kill -9", func() bool { got = s.status(); return got != nil })
	if len(got.GetIngresses()) != 2 || got.Ingresses[1].PathPrefix != "/api" || len(got.Shared.GetConsumers()) != 1 {
		t.Errorf("after kill -9 the rules are %v, shared is %v", got.GetIngresses(), got.GetShared())
	}
	if err := watch("pay"); status.Code(err) != codes.PermissionDenied {
		t.Errorf("a denied caller watches after kill -9: %v", err)
	}
	if err := watch("shop"); err != nil {
		t.Errorf("an allowed caller watches after kill -9: %v", err)
	}
}
