package rollout

import (
	"cmp"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/testrun"
	"github.com/dodona-project/dodona/host/release/variants"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Forget deletes the rollouts and call statistics of a service that is being
// deleted. It returns Precondition if a rollout is active.
func (c *Controller) Forget(tx store.Tx, service string) error {
	var r statev1.Rollout
	if err := records.LoadOptional(tx, records.Key(service), &r); err != nil {
		return err
	}
	if phaseOf(r.GetState()).Live() {
		return refusal.New(refusal.Precondition, "service %s has rollout %s in progress; abort it first", service, r.GetId())
	}
	keys := append(callcounts.Keys(service), records.Key(service), records.AcceptedKey(service), variants.StandbyClockKey(service))
	keys = append(keys, testrun.Keys(service)...)
	if r.GetId() != "" {
		keys = append(keys, callcounts.ComparisonKey(service, r.GetId()), callcounts.PromotedKey(service, r.GetId()), stepsKey(service, r.GetId()))
	}
	for query := range limits.AnalysisQueries {
		keys = append(keys, runKey(service, query), records.PromotedRunKey(service, query))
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
	return cmp.Or(callcounts.DeleteAlike(tx, service), callcounts.DeleteWindows(tx, service))
}
