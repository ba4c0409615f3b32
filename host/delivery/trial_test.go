package delivery_test

import (
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/store"
)

const (
	stateRunning    = donav1.Deployment_STATE_RUNNING
	stateFailed     = donav1.Deployment_STATE_FAILED
	stateRolledBack = donav1.Deployment_STATE_ROLLED_BACK
)

// awaitTrial passes the time in which a switch without requests is watched.
func (w *world) awaitTrial() {
	w.t.Helper()
	for range 10 {
		if w.deployments()[0].State == stateRunning {
			w.tick()
		}
	}
}

// answers are the calls of one second, by HTTP status.
type answers map[string]uint32

func (w *world) answer(variant string, counts answers) {
	w.t.Helper()
	now := w.clock.now()
	var calls []*donav1.CallOutcome
	for code, n := range counts {
		calls = append(calls, &donav1.CallOutcome{
			Service: svc, Variant: variant, Code: code, Success: code < "500", Count: n, UnixMs: now.UnixMilli(), ConfigVersion: 1 << 40,
		})
	}
	w.update(func(tx store.Tx) error { return w.rollouts.Report(tx, svc, calls, now) })
}

func TestFirstRequestsDecideASwitch(t *testing.T) {
	const moved, returned = "v2=100 v1=0", "v2=0 v1=100"
	good, broken := answers{"200": 20}, answers{"500": 20}
	withStandby := func(r *donav1.StartDeploymentRequest) { r.Strategy, r.StandbySeconds = recreate, new(uint32(600)) }
	withoutStandby := func(r *donav1.StartDeploymentRequest) { r.Strategy = recreate }
	for name, c := range map[string]struct {
		before, after   answers
		once            bool // after applies to the first second only
		change          func(*donav1.StartDeploymentRequest)
		state           donav1.Deployment_State
		reason, weights string
		seconds         int
	}{
		"works":                  {before: good, after: good, state: stateSucceeded, reason: "answered 200 of its first 200", weights: moved, seconds: 10},
		"fails as often as v1":   {before: answers{"200": 17, "500": 3}, after: answers{"200": 17, "500": 3}, state: stateSucceeded, weights: moved, seconds: 10},
		"misses as often as v1":  {before: answers{"200": 5, "404": 15}, after: answers{"200": 5, "404": 15}, state: stateSucceeded, weights: moved, seconds: 10},
		"ends an outage":         {before: broken, after: good, state: stateSucceeded, weights: moved, seconds: 10},
		"closes some routes":     {before: good, after: answers{"200": 5, "403": 15}, state: stateSucceeded, weights: moved, seconds: 10},
		"has no requests":        {state: stateSucceeded, reason: "has had no requests", weights: moved, seconds: 10},
		"requests stop":          {before: good, state: stateSucceeded, reason: "has had no requests", weights: moved, seconds: 70},
		"a stray 404":            {after: answers{"404": 1}, once: true, state: stateSucceeded, weights: moved, seconds: 70},
		"only 500":               {before: good, after: broken, state: stateRolledBack, reason: "v2 failed 60 of 60 requests", weights: returned, seconds: 3},
		"only 500, v1 was quiet": {after: broken, state: stateRolledBack, weights: returned, seconds: 3},
		"one burst of 500":       {after: broken, once: true, state: stateRolledBack, weights: returned, seconds: 10},
		"a single 500":           {after: answers{"500": 1}, once: true, state: stateRolledBack, weights: returned, seconds: 70},
		"a quarter fails":        {before: good, after: answers{"200": 15, "500": 5}, state: stateRolledBack, weights: returned, seconds: 10},
		"only 404":               {before: good, after: answers{"404": 20}, state: stateRolledBack, reason: "not-found responses", weights: returned, seconds: 10},
		"only 403":               {before: good, after: answers{"403": 20}, state: stateFailed, reason: "keeps the traffic", weights: moved, seconds: 10},
		"both fail":              {before: broken, after: broken, state: stateFailed, reason: "a return to v1 may not help", weights: moved, seconds: 10},
		"recreate":               {before: good, after: broken, change: withoutStandby, state: stateFailed, reason: "v1 is not on standby", weights: moved, seconds: 3},
		"recreate with standby":  {before: good, after: broken, change: withStandby, state: stateRolledBack, weights: returned, seconds: 3},
	} {
		t.Run(name, func(t *testing.T) {
			w := twoVersions(t)
			w.answer("v2", broken) // an earlier build of that name does not count
			for range 30 {
				w.answer("v1", c.before)
				w.tick()
			}
			req := deployment(w.release("2", "v2"), blueGreen)
			if c.change != nil {
				c.change(req)
			}
			w.start(req)
			w.tickTo(stateRunning, "waiting for the first requests", moved)
			seconds := 0
			for ; seconds < c.seconds && w.deployments()[0].State == stateRunning; seconds++ {
				if seconds == 0 || !c.once {
					w.answer("v2", c.after)
				}
				w.tick()
			}
			w.is(c.state, c.reason)
			if w.weights() != c.weights || c.state == stateSucceeded && seconds != c.seconds {
				t.Errorf("after %d s the weights are %s", seconds, w.weights())
			}
		})
	}
}

func TestSwitchToAVariantThatExits(t *testing.T) {
	w := twoVersions(t)
	w.start(deployment(w.release("2", "v2"), blueGreen))
	w.tick()
	w.deregister("v2", 1)
	w.awaitTrial()
	w.tickTo(stateRolledBack, "v2 has no eligible endpoint left", "v2=0 v1=100")
}

func TestOperatorEndsATrial(t *testing.T) {
	w := twoVersions(t)
	w.start(deployment(w.release("2", "v2"), blueGreen))
	w.tick()
	w.control(donav1.ControlRolloutRequest_ACTION_ROLLBACK)
	w.tickTo(stateRolledBack, "", "v2=0 v1=100")

	w.register("v3", 1, 30, "")
	w.start(deployment(w.release("3", "v3"), blueGreen))
	w.tickTo(stateRunning, "", "v3=100 v1=0")
	w.start(deployment(w.release("4", "v4"), blueGreen))
	if replaced := w.deployments()[1]; replaced.State != stateFailed {
		t.Errorf("the deployment of v3 is %v", replaced)
	}
}
