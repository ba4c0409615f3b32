package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A standby trial finds out whether a promoted variant is the cause of its failures. Callers
// send a random share of their GET and HEAD requests to the standby, so an outage that both
// variants share shows no difference.
const (
	standbyShare  = 10 * perPercent
	trialMinTime  = 10 * time.Second
	trialMaxTime  = 30 * time.Minute
	trialEvidence = 7 // a count errs with a probability below e^-7, about 0.1%
	// Counting starts again after this time and this many calls to the standby, so that a
	// shared outage does not hide that only one variant has recovered from it.
	trialRound, trialRoundCalls = time.Minute, 50
)

func trialKey(service string) string { return "trial/" + service }

// loadTrial returns an empty trial unless there is one for the promotion r, and the
// differences that were accepted before or since that promotion.
func loadTrial(tx store.ReadTx, service string, r *statev1.Rollout) (*statev1.StandbyTrial, []string, error) {
	t := new(statev1.StandbyTrial)
	trialErr := loadOptional(tx, trialKey(service), t)
	if t.RolloutId != r.GetId() {
		t = &statev1.StandbyTrial{RolloutId: r.GetId()}
	}
	t.Promoted, t.Standby = cmp.Or(t.Promoted, &statev1.StandbyTrial_Calls{}), cmp.Or(t.Standby, &statev1.StandbyTrial_Calls{})
	later, err := loadAccepted(tx, service)
	return t, slices.Concat(r.GetAccepted(), later.of(r.GetSpec().GetCanaryVariant())), cmp.Or(trialErr, err)
}

// addToTrial counts the calls that a trial assigned at random.
func addToTrial(tx store.Tx, service string, r *statev1.Rollout, calls []*donav1.CallOutcome) error {
	if !slices.ContainsFunc(calls, func(call *donav1.CallOutcome) bool { return call.GetSample().GetTrial() }) {
		return nil
	}
	t, accepted, err := loadTrial(tx, service, r)
	if err != nil || t.StartedMs == 0 {
		return err
	}
	statuses := classifierOf(r.GetSpec())
	sides := map[string]*statev1.StandbyTrial_Calls{r.GetSpec().GetCanaryVariant(): t.Promoted, r.GetSpec().GetStableVariant(): t.Standby}
	for _, call := range calls {
		side, symptom := sides[call.GetVariant()], statuses.symptom(call)
		if side == nil || !call.GetSample().GetTrial() {
			continue
		}
		side.Total++
		if symptom == comparison.None || comparison.Covers(accepted, symptom.String()+":"+call.Sample.Route) {
			continue
		}
		if side.Unusual++; symptom == comparison.Failure {
			side.Failed++
		}
	}
	return store.Save(tx, trialKey(service), t)
}

// clearlyBetter reports whether a fails at most half as often as b. Responding with 404 or a
// redirect instead, as old code does on a new route, is not better.
func clearlyBetter(a, b *statev1.StandbyTrial_Calls) bool {
	failed := rates{canary: rate{b.Failed, b.Total}, stable: rate{a.Failed, a.Total}}
	unusual := rates{canary: rate{b.Unusual, b.Total}, stable: rate{a.Unusual, a.Total}}
	return min(a.Total, b.Total) >= trialCalls && failed.stable.value() <= failed.canary.value()/2 &&
		failed.evidenceWorse() > trialEvidence && unusual.worse(failed.canary.value()/4, passZ)
}

// runTrial starts, evaluates or ends a trial. It returns the new record after a rollback.
func (c *Controller) runTrial(tx store.Tx, l *lineup, durability store.Durability) (*statev1.Rollout, error) {
	spec, weights := l.rollout.GetSpec(), l.weights.GetWeights()
	if !l.promotionStands() || len(weights) < 2 || !comparison.Selected(spec) || l.weights.Proportional {
		return nil, nil
	}
	running := weights[1].TrialBasisPoints > 0
	t, accepted, err := loadTrial(tx, l.service, l.rollout)
	obstacle, obstacleErr := c.trialObstacle(tx, l, accepted)
	if err := cmp.Or(err, obstacleErr); err != nil {
		return nil, err
	}
	now := tx.Now()
	switch counted := now.Sub(fromMS(t.CountedSinceMs)); {
	case !running && (obstacle != "" || t.GivenUp):
		return nil, nil
	case obstacle != "":
		return nil, c.setTrial(tx, l, t, 0, obstacle, durability)
	case !running, t.StartedMs == 0:
		t = &statev1.StandbyTrial{RolloutId: t.RolloutId, StartedMs: toMS(now), CountedSinceMs: toMS(now)}
		return nil, c.setTrial(tx, l, t, standbyShare, spec.CanaryVariant+" is failing requests", durability)
	case counted < trialMinTime:
	case clearlyBetter(t.Standby, t.Promoted):
		return c.rollBackAfterTrial(tx, l, t, durability)
	case clearlyBetter(t.Promoted, t.Standby), now.Sub(fromMS(t.StartedMs)) > trialMaxTime:
		t.GivenUp = true
		return nil, c.setTrial(tx, l, t, 0, spec.StableVariant+" does no better", durability)
	case counted > trialRound && t.Standby.Total >= trialRoundCalls && t.Standby.Failed*t.Promoted.Total*2 > t.Promoted.Failed*t.Standby.Total:
		t.Promoted, t.Standby, t.CountedSinceMs = nil, nil, toMS(now)
		return nil, store.Save(tx, trialKey(l.service), t)
	}
	return nil, nil
}

// trialObstacle explains why no trial should be running. It is empty if one should.
func (c *Controller) trialObstacle(tx store.ReadTx, l *lineup, accepted []string) (string, error) {
	successor, standby := l.rollout.GetSpec().GetCanaryVariant(), l.rollout.GetSpec().GetStableVariant()
	switch {
	case l.record(standby).GetFailingSuccessor() != successor:
		return successor + " has recovered", nil
	case slices.Contains(accepted, comparison.Migration), slices.Contains(accepted, comparison.Failure.String()):
		return "an accepted difference turns it off", nil
	case l.unconfirmed():
		return "the store was restored", nil
	case l.eligible[standby] == 0:
		return standby + " has no eligible endpoint", nil
	}
	instances, err := c.variants.Instances(tx, l.service, standby)
	if slices.ContainsFunc(instances, l.mayBeAnotherBuild) {
		return standby + " has restarted, so it may be another build", err
	}
	return "", err
}

// setTrial starts a trial, or ends it if share is 0.
func (c *Controller) setTrial(tx store.Tx, l *lineup, t *statev1.StandbyTrial, share uint32, reason string, durability store.Durability) error {
	if durability != store.Hard {
		return errTransition
	}
	standby := l.weights.Weights[1]
	standby.TrialBasisPoints = share
	if err := cmp.Or(store.Save(tx, trialKey(l.service), t), c.o.Service.PutWeights(tx, l.service, l.weights.Weights, t.RolloutId)); err != nil {
		return err
	}
	return c.o.Audit.Append(tx, l.service, audit.Entry{Kind: "variant.trial", Actor: "host:" + c.o.HostID,
		Detail: map[string]string{"variant": standby.Variant, "percent": percent(share), "reason": reason}})
}

// endOrphanedTrial ends the trial of a variant that is no longer a standby.
func (c *Controller) endOrphanedTrial(tx store.Tx, service string, h history) error {
	weights, _, err := c.o.Service.Weights(tx, service)
	for _, w := range weights.GetWeights() {
		if i := h.index(w.Variant); w.TrialBasisPoints > 0 && (i < 0 || h.Variants[i].Stage != retiring) {
			w.TrialBasisPoints = 0
			return c.o.Service.PutWeights(tx, service, weights.Weights, weights.RolloutId)
		}
	}
	return err
}

// rollBackAfterTrial does nothing if the standby could not take all traffic.
func (c *Controller) rollBackAfterTrial(tx store.Tx, l *lineup, t *statev1.StandbyTrial, durability store.Durability) (*statev1.Rollout, error) {
	s, err := c.scene(tx, l.service)
	if err != nil || s.evidence.stableProblem() != "" {
		return nil, err
	}
	if durability != store.Hard {
		return nil, errTransition
	}
	d, p := Decision{Next: s.state}, s.state.Plan
	d.withdraw(RolledBack, s.evidence, "breach", fmt.Sprintf("after its promotion, %s failed %s GET and HEAD requests, and the standby %s failed %s",
		p.Canary, rate{t.Promoted.Failed, t.Promoted.Total}, p.Stable, rate{t.Standby.Failed, t.Standby.Total}))
	return c.commit(tx, l.service, s, d, "host:"+c.o.HostID)
}
