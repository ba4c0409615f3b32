package delivery_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/internal/refusal"
	regiontable "github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// register adds or replaces the endpoint VARIANT-N, a second after the last event.
func (w *world) register(variant string, n int, instance uint64, release string) {
	w.t.Helper()
	w.clock.advance(time.Second)
	id := fmt.Sprint(variant, "-", n)
	w.update(func(tx store.Tx) error {
		return w.plane.Registered(tx, &statev1.Lease{Scope: svc, Id: id}, nil, &donav1.EndpointHeartbeat{
			Service: svc, EndpointId: id, Address: id + ".test:80", Variant: variant, InstanceId: instance, ReleaseId: release,
		})
	})
}

func (w *world) deregister(variant string, n int) {
	w.t.Helper()
	w.update(func(tx store.Tx) error {
		return w.plane.Ended(tx, &statev1.Lease{Scope: svc, Id: fmt.Sprint(variant, "-", n)}, session.Goodbye)
	})
}

func (w *world) tickTo(state donav1.Deployment_State, reason, weights string) {
	w.t.Helper()
	w.tick()
	if state == stateSucceeded {
		w.awaitTrial()
	}
	w.is(state, reason)
	if got := w.weights(); got != weights {
		w.t.Fatalf("weights are %s, want %s", got, weights)
	}
}

const (
	stateWaiting   = donav1.Deployment_STATE_WAITING
	stateSucceeded = donav1.Deployment_STATE_SUCCEEDED
)

// blueThenGreen deploys build 1 as blue and build 2 as green. Blue's instance keeps running.
func blueThenGreen(t *testing.T, instance uint64) *world {
	w := newWorld(t)
	w.start(deployment(w.release("1", "blue"), blueGreen))
	w.register("blue", 1, instance, "")
	w.tickTo(stateSucceeded, "", "blue=100")
	w.start(deployment(w.release("2", "green"), blueGreen))
	w.register("green", 1, 20, "")
	w.tickTo(stateSucceeded, "", "green=100 blue=0")
	return w
}

func TestDeploymentWaitsForEveryBoundary(t *testing.T) {
	for _, strategy := range []donav1.StartDeploymentRequest_Strategy{recreate, blueGreen} {
		w := newWorld(t)
		w.update(func(tx store.Tx) error {
			table, err := (*regiontable.Table)(nil).With("west", &donav1.Region{Name: "west", Boundary: "eu"}, tx.Now())
			if err != nil {
				return err
			}
			return table.Save(tx, false)
		})
		w.endpoints("blue", "us", 1)
		w.endpoints("blue", "west", 1)
		w.start(deployment(w.release("1", "blue"), strategy))
		w.tickTo(stateSucceeded, "", "blue=100")

		w.endpoints("green", "us", 2)
		w.start(deployment(w.release("2", "green"), strategy))
		w.tickTo(stateWaiting, "no endpoint of green in boundary eu", "blue=100")
		w.endpoints("green", "west", 1)
		w.tickTo(stateSucceeded, "", "green=100 blue=0")
	}
}

func TestDeploymentWaitsForItsOwnRelease(t *testing.T) {
	const otherRelease, unchanged = "endpoints of blue that run another release: 1", "green=100 blue=0"
	for _, strategy := range []donav1.StartDeploymentRequest_Strategy{recreate, blueGreen, canary} {
		w := blueThenGreen(t, 10)
		req := deployment(w.release("3", "blue"), strategy)
		if strategy == canary {
			req.Canary.StableVariant = "green"
		}
		w.start(req)
		w.tickTo(stateWaiting, otherRelease, unchanged)

		w.deregister("blue", 1)
		w.register("blue", 1, 10, "") // the same process reconnects
		w.register("blue", 2, 30, "")
		w.tickTo(stateWaiting, otherRelease, unchanged)

		req.ReadyTimeoutSeconds++ // a retry accepts the instance that was started for the first attempt
		w.start(req)
		w.tickTo(stateWaiting, otherRelease, unchanged)

		w.register("blue", 1, 31, "checkout/1")
		w.tickTo(stateWaiting, otherRelease, unchanged)

		w.register("blue", 1, 32, "")
		if strategy == canary {
			w.tickTo(donav1.Deployment_STATE_RUNNING, "", "blue=0 green=100")
		} else {
			w.tickTo(stateSucceeded, "", "blue=100 green=0")
		}
	}
}

func TestEndpointsThatPredateADeployment(t *testing.T) {
	for name, c := range map[string]struct {
		instance uint64
		build    string
		before   func(*world)
		want     donav1.Deployment_State
	}{
		"without an instance ID": {0, "3", func(*world) {}, stateWaiting},
		"of the same build":      {10, "1", func(*world) {}, stateSucceeded},
		"that state the release": {10, "3", func(w *world) { w.register("blue", 1, 11, "checkout/3") }, stateSucceeded},
		"after many other deployments": {10, "3", func(w *world) {
			for i := range limits.DeploymentsKept + 1 {
				w.clock.advance(time.Second)
				w.start(deployment(w.release(fmt.Sprint("other", i), "red"), blueGreen))
			}
		}, stateWaiting},
	} {
		t.Run(name, func(t *testing.T) {
			w := blueThenGreen(t, c.instance)
			release := w.release(c.build, "blue")
			c.before(w)
			w.clock.advance(time.Second)
			w.start(deployment(release, blueGreen))
			w.tick()
			w.awaitTrial()
			w.is(c.want, "")
		})
	}
}

func TestSwitchWaitsForCapacityAndCanBeRolledBack(t *testing.T) {
	for _, strategy := range []donav1.StartDeploymentRequest_Strategy{recreate, blueGreen} {
		w := newWorld(t)
		w.endpoints("blue", "eu", 3)
		w.start(deployment(w.release("2", "green"), strategy))
		w.endpoints("green", "eu", 2)
		w.tickTo(stateWaiting, "green has 2 of the 3 endpoints required to replace blue", "green=0 blue=100")
		w.view(func(tx store.ReadTx) error {
			st, err := w.rollouts.VariantStatus(tx, svc, "green")
			if !strings.Contains(st.GetReason(), "a deployment is in progress") {
				t.Errorf("the waiting variant is %v", st)
			}
			return err
		})
		w.endpoints("green", "eu", 3)
		w.tickTo(stateSucceeded, "", "green=100 blue=0")
		if checks := w.rollout().GetAnalysis(); len(checks) > 0 {
			t.Errorf("the switch shows the checks %v", checks)
		}

		// The rollback changes the deployment that it undoes, and not the one that waits.
		w.start(deployment(w.release("3", "red"), strategy))
		w.control(donav1.ControlRolloutRequest_ACTION_ROLLBACK)
		w.tickTo(stateWaiting, "no eligible endpoint of red (1 of 10 s)", "green=0 blue=100")
		if undone := w.deployments()[1]; undone.State != donav1.Deployment_STATE_ROLLED_BACK {
			t.Errorf("the deployment of green is %v", undone)
		}
	}
}

func TestMinCapacityOfADeployment(t *testing.T) {
	w := newWorld(t)
	w.endpoints("blue", "eu", 3)
	req := deployment(w.release("2", "green"), blueGreen)
	req.MinCapacityPercent = new(uint32(100_000))
	_, err := w.d.Start(w.ctx, "local:dev", req)
	refused(t, "out of range", err, refusal.Invalid, "min_capacity_percent")

	req.MinCapacityPercent = new(uint32(50))
	w.start(req)
	w.endpoints("green", "eu", 1)
	w.tickTo(stateWaiting, "1 of the 2 endpoints", "green=0 blue=100")
	w.endpoints("green", "eu", 2)
	w.tickTo(stateSucceeded, "", "green=100 blue=0")
}

func TestSwitchOfAServiceWithoutWeights(t *testing.T) {
	w := newWorld(t)
	w.endpoints("blue", "eu", 3)
	w.endpoints("green", "eu", 1)
	w.start(deployment(w.release("2", "green"), blueGreen))
	w.tickTo(stateWaiting, "green has 1 of the 3 endpoints", "")
	w.endpoints("green", "eu", 3)
	w.tickTo(stateSucceeded, "", "green=100 blue=0")
}
