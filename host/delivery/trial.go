package delivery

import (
	"cmp"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
)

// A blue-green or recreate deployment that replaces a variant keeps running after its switch, until
// its first requests have been evaluated.

// onTrial reports whether a deployment has switched the traffic and is not decided yet.
func (s State) onTrial() bool { return s.Phase == Running && s.Plan.Strategy != canary }

// trial ends a deployment according to its first requests.
func (d *Decision) trial(s State, e Evidence) {
	finding := s.Plan.Variant + " " + e.Trial.Reason
	switch {
	case e.Trial.Passed:
		d.finish(Succeeded, "all traffic goes to "+s.Plan.Variant+", which "+e.Trial.Reason+"; "+e.Holder+" is at 0")
	case !e.Trial.Failed:
	case !e.Trial.Worse:
		d.finish(Failed, finding+"; it keeps the traffic, because a return to "+e.Holder+" may not help")
	case e.Standby:
		d.finish(RolledBack, finding)
		d.Event = Return
	default:
		d.finish(Failed, finding+"; it keeps the traffic, because "+e.Holder+" is not on standby")
	}
}

// addTrial reads the calls since the switch. The scene's Holder must be the replaced variant.
func (c *Controller) addTrial(tx store.ReadTx, s *scene) error {
	service, variant, e := s.record.GetService(), s.state.Plan.Variant, &s.evidence
	wall := c.o.WallClock()
	switched := wall.Add(time.UnixMilli(s.record.GetUpdatedMs()).Sub(s.now)) // windows use the wall clock
	first := verdict.FirstRequests{Since: switched.Unix(), Watched: s.state.waitedBy(s.now)}
	var errs [5]error // continuing after a cache miss lets a remote store batch the reads
	var endpoints, standbyEndpoints int
	first.Window, errs[0] = callcounts.LoadWindow(tx, service, variant)
	first.Replaced, errs[1] = callcounts.LoadWindow(tx, service, e.Holder)
	first.Usual, errs[2] = callcounts.Usual(tx, service, e.Holder)
	endpoints, errs[3] = c.o.Plane.LegalEndpoints(tx, service, variant)
	standbyEndpoints, errs[4] = c.o.Plane.LegalEndpoints(tx, service, e.Holder)
	first.LacksEndpoint = endpoints == 0
	e.Trial, e.Standby = first.Evaluate(wall), keepsStandby(s.record) && standbyEndpoints > 0
	return cmp.Or(errs[:]...)
}

// returnToStandby rolls the switch back, and RolloutEnded then ends the deployment. If the standby cannot
// take the traffic after all, it returns a nil function and the decision that applies instead.
func (c *Controller) returnToStandby(tx store.Tx, s *scene, d Decision) (_ Decision, committed func(), err error) {
	committed, err = c.o.Rollouts.UndoSwitch(tx, s.record.GetService(), s.evidence.Holder, d.Next.Reason)
	if err != nil || committed != nil {
		return d, committed, err
	}
	s.evidence.Standby = false
	return Step(s.state, s.evidence, s.now), nil, nil
}

// keepsStandby is false for recreate, which operators choose when the previous version must not serve
// again by itself.
func keepsStandby(d *statev1.DeploymentState) bool {
	return d.GetSpec().GetStrategy() != recreate || d.GetSpec().StandbySeconds != nil
}
