package variants

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/domain/calls"
	"github.com/dodona-project/dodona/host/internal/domain/verdict"
	"github.com/dodona-project/dodona/host/internal/state/rollouts"
	"github.com/dodona-project/dodona/host/internal/support/units"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// trialShare is the standby's share of the GET and HEAD requests during a trial.
const trialShare = 10 * units.PerPercent

// runTrial starts, evaluates or ends a standby trial. It returns the new record after a rollback.
func (m *Manager) runTrial(tx store.Tx, l *lineup, durability store.Durability) (*statev1.Rollout, error) {
	spec, standby := l.rollout.GetSpec(), l.standbyWeight()
	if standby == nil || !comparison.Selected(spec) || l.weights.Proportional {
		return nil, nil
	}
	t, accepted, err := calls.LoadTrial(tx, l.service, l.rollout)
	obstacle, obstacleErr := m.trialObstacle(tx, l, accepted)
	if err := cmp.Or(err, obstacleErr); err != nil {
		return nil, err
	}
	running, now := standby.TrialBasisPoints > 0, units.ToMS(tx.Now())
	switch {
	case !running && (obstacle != "" || t.GivenUp):
		return nil, nil
	case obstacle != "":
		return nil, m.setTrial(tx, l, t, 0, obstacle, durability)
	case !running, t.StartedMs == 0:
		t = &statev1.StandbyTrial{RolloutId: t.RolloutId, StartedMs: now, CountedSinceMs: now}
		return nil, m.setTrial(tx, l, t, trialShare, spec.CanaryVariant+" is failing requests", durability)
	}
	switch verdict.EvaluateTrial(t, tx.Now()) {
	case verdict.RollBack:
		reason := fmt.Sprintf("after its promotion, %s failed %s GET and HEAD requests, and the standby %s failed %s",
			spec.CanaryVariant, verdict.TrialFailures(t.Promoted), spec.StableVariant, verdict.TrialFailures(t.Standby))
		return m.Rollouts.UndoPromotion(tx, l.service, reason, durability)
	case verdict.EndTrial:
		t.GivenUp = true
		return nil, m.setTrial(tx, l, t, 0, spec.StableVariant+" does no better", durability)
	case verdict.RestartTrial:
		t.Promoted, t.Standby, t.CountedSinceMs = nil, nil, now
		return nil, calls.SaveTrial(tx, l.service, t)
	}
	return nil, nil
}

// trialObstacle explains why no trial should be running. It is empty if one should.
func (m *Manager) trialObstacle(tx store.ReadTx, l *lineup, accepted []string) (string, error) {
	successor, standby := l.rollout.GetSpec().GetCanaryVariant(), l.rollout.GetSpec().GetStableVariant()
	switch {
	case l.record(standby).GetFailingSuccessor() != successor:
		return successor + " has recovered", nil
	case l.record(standby).GetFailingSymptom() != "":
		return "a trial compares only failures", nil
	case slices.Contains(accepted, comparison.Migration), slices.Contains(accepted, classify.Failure.String()):
		return "an accepted difference turns it off", nil
	case l.unconfirmed():
		return "the store was restored", nil
	case l.eligible[standby] == 0:
		return standby + " has no eligible endpoint", nil
	}
	instances, err := m.Records.Instances(tx, l.service, standby)
	if slices.ContainsFunc(instances, l.mayBeAnotherBuild) {
		return standby + " has restarted, so it may be another build", err
	}
	return "", err
}

// setTrial starts a trial, or ends it if share is 0.
func (m *Manager) setTrial(tx store.Tx, l *lineup, t *statev1.StandbyTrial, share uint32, reason string, durability store.Durability) error {
	if durability != store.Hard {
		return rollouts.ErrNeedsDurable
	}
	standby := l.weights.Weights[1]
	standby.TrialBasisPoints = share
	if err := cmp.Or(calls.SaveTrial(tx, l.service, t), m.Service.PutWeights(tx, l.service, l.weights.Weights, t.RolloutId)); err != nil {
		return err
	}
	return m.Audit.Append(tx, l.service, audit.Entry{Kind: "variant.trial", Actor: m.Actor,
		Detail: map[string]string{"variant": standby.Variant, "percent": units.Percent(share), "reason": reason}})
}

// endOrphanedTrial ends the trial of a variant that is no longer a standby.
func (m *Manager) endOrphanedTrial(tx store.Tx, service string, h history) error {
	weights, _, err := m.Service.Weights(tx, service)
	for _, w := range weights.GetWeights() {
		if i := h.index(w.Variant); w.TrialBasisPoints > 0 && (i < 0 || h.Variants[i].Stage != retiring) {
			w.TrialBasisPoints = 0
			return m.Service.PutWeights(tx, service, weights.Weights, weights.RolloutId)
		}
	}
	return err
}
