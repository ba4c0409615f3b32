package delivery_test

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const exclusion = "strategy near gives no traffic to any endpoint of v2"

// exclude stores a plan that gives the endpoints no traffic.
func (w *world) exclude(ids ...string) {
	w.t.Helper()
	plan := &donav1.Plan{Strategy: "near", Algorithm: donav1.Algorithm_ALGORITHM_ROUND_ROBIN, Weights: map[string]uint32{}}
	for _, id := range ids {
		plan.Weights[id] = 0
	}
	w.update(func(tx store.Tx) error { return store.Save(tx, "svc/"+svc+"/plan", &statev1.PlanState{Plan: plan}) })
}

// twoVersions has one endpoint of v1, which serves, and one of v2.
func twoVersions(t *testing.T) *world {
	w := newWorld(t)
	w.start(deployment(w.release("1", "v1"), blueGreen))
	w.register("v1", 1, 10, "")
	w.tickTo(stateSucceeded, "", "v1=100")
	w.register("v2", 1, 20, "")
	return w
}

// serve reports successful calls to both variants for some seconds.
func (w *world) serve(seconds int) {
	w.t.Helper()
	for range seconds {
		w.report("v1", 30, 0)
		w.report("v2", 30, 0)
		w.tick()
	}
}

func (w *world) expectRollout(state donav1.RolloutStatus_State, reason string) {
	w.t.Helper()
	if r := w.rollout(); r.GetState() != state || !strings.Contains(r.GetReason(), reason) {
		w.t.Fatalf("the rollout is %s (%s), want %s (%s)", r.GetState(), r.GetReason(), state, reason)
	}
}

func TestASwitchWaitsForAVariantThatThePlanExcludes(t *testing.T) {
	w := twoVersions(t)
	w.exclude("v2-1")
	w.start(deployment(w.release("2", "v2"), blueGreen))
	w.tickTo(stateWaiting, exclusion, "v1=100")

	w.register("v2", 2, 21, "") // one endpoint with a share is enough
	w.tickTo(stateSucceeded, "", "v2=100 v1=0")
}

func TestAVariantThatThePlanExcludesIsNotPromoted(t *testing.T) {
	w := twoVersions(t)
	w.exclude("v2-1")
	w.start(deployment(w.release("2", "v2"), canary))
	expectNoPromotion := func() {
		t.Helper()
		all := &donav1.ControlRolloutRequest{Service: svc, Action: donav1.ControlRolloutRequest_ACTION_PROMOTE_ALL}
		if _, err := w.rollouts.Control(w.ctx, "local:dev", all); err == nil || !strings.Contains(err.Error(), exclusion) {
			t.Errorf("promoting it returned %v", err)
		}
	}
	w.serve(30)
	w.expectRollout(donav1.RolloutStatus_STATE_PENDING, exclusion)
	expectNoPromotion()

	// During a step, the rollout holds, and does not take the canary for gone.
	w.exclude()
	w.serve(3)
	w.expectRollout(donav1.RolloutStatus_STATE_PROGRESSING, "")
	w.exclude("v2-1")
	w.serve(60)
	w.expectRollout(donav1.RolloutStatus_STATE_HOLDING, exclusion)
	expectNoPromotion()

	w.exclude()
	w.serve(30)
	w.expectRollout(donav1.RolloutStatus_STATE_PROMOTED, "")
}

func TestTheSnapshotOfAnExcludedVariant(t *testing.T) {
	for _, lastResort := range []bool{true, false} {
		w := twoVersions(t)
		policy := &donav1.SetServicePolicyRequest{Service: svc, LastResort: &lastResort}
		if err := w.plane.SetPolicy(w.ctx, "local:dev", policy, nil, nil); err != nil {
			t.Fatal(err)
		}
		w.update(func(tx store.Tx) error {
			return w.plane.PutWeights(tx, svc, []*donav1.VariantWeight{{Variant: "v2", Weight: 100}, {Variant: "v1"}}, "")
		})
		w.exclude("v2-1")
		var s *service.Snapshot
		w.view(func(tx store.ReadTx) (err error) {
			s, err = w.plane.Build(tx, svc, nil)
			return err
		})
		if offered := s.Config.LastResort != nil; offered != lastResort {
			t.Errorf("with last_resort %t, the snapshot has %v", lastResort, s.Config.LastResort)
		}
		if warnings := strings.Join(s.Warnings(nil), "; "); !strings.Contains(warnings, exclusion) {
			t.Errorf("got the warnings %q", warnings)
		}
	}
}
