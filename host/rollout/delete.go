package rollout

import (
	"cmp"

	"github.com/dodona-project/dodona/host/internal/domain/calls"
	"github.com/dodona-project/dodona/host/internal/domain/variants"
	"github.com/dodona-project/dodona/host/internal/state/rollouts"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/refusal"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Forget deletes the rollouts and call statistics of a service that is being
// deleted. It returns Precondition if a rollout is active.
func (c *Controller) Forget(tx store.Tx, service string) error {
	var r statev1.Rollout
	if err := rollouts.LoadOptional(tx, rollouts.Key(service), &r); err != nil {
		return err
	}
	if phaseOf(r.GetState()).Live() {
		return refusal.New(refusal.Precondition, "service %s has rollout %s in progress; abort it first", service, r.GetId())
	}
	keys := append(calls.Keys(service), rollouts.Key(service), rollouts.AcceptedKey(service), variants.StandbyClockKey(service))
	if r.GetId() != "" {
		keys = append(keys, calls.ComparisonKey(service, r.GetId()), calls.PromotedKey(service, r.GetId()), stepsKey(service, r.GetId()))
	}
	for query := range limits.AnalysisQueries {
		keys = append(keys, runKey(service, query), rollouts.PromotedRunKey(service, query))
	}
	for _, key := range keys {
		if err := tx.Delete(key); err != nil {
			return err
		}
	}
	for _, index := range []string{liveIndex, verifyIndex, recentIndex} {
		if err := tx.IndexDelete(index, service); err != nil {
			return err
		}
	}
	if err := trimHistory(tx, service, 0); err != nil {
		return err
	}
	return cmp.Or(calls.DeleteAlike(tx, service), calls.DeleteWindows(tx, service))
}
