package rollout

import (
	"cmp"
	"context"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A stable variant can pass its health checks and still fail requests, and
// only traffic reveals that. A rollback or abort takes effect immediately
// and is verified afterwards. If stable fails, the canary is reinstated and the
// action is deferred until stable serves its remaining share, at least verificationShare.
const (
	verifyIndex       = "rollout/verify"
	verifyPeriod      = 5 * time.Minute
	verificationShare = 1 * units.PerPercent
	// stillServing is how long a successful call outweighs stable's lack of eligible
	// endpoints, which may only have lost their heartbeats.
	stillServing = 4 * time.Second
)

// needsVerification reports whether d ends the rollout by taking traffic from a
// canary that serves.
func needsVerification(s *scene, d Decision) bool {
	if s.state.Plan.spec.GetWorker() { // no request could show that stable fails
		return false
	}
	if s.state.Phase == Aborted && d.Event == Rollback {
		return s.record.GetVerifyAfterUnix() != 0
	}
	return (d.Event == Rollback || d.Event == WasAborted) && d.Next.withdrawnShare > 0 &&
		s.evidence.canaryServes() && !s.evidence.traffic().CanaryRecent.Broken()
}

// awaitingVerification returns the current rollout, the one before it, or nil.
func awaitingVerification(s *scene) *statev1.Rollout {
	if s == nil {
		return nil
	}
	return records.AwaitingVerification(s.record)
}

// stillToVerify returns the rollout whose verification continues after req starts.
func stillToVerify(s *scene, req *donav1.StartRolloutRequest) *statev1.Rollout {
	r := awaitingVerification(s)
	if spec := r.GetSpec(); spec.GetStableVariant() != req.GetStableVariant() || spec.GetCanaryVariant() == req.GetCanaryVariant() {
		return nil
	}
	return r
}

// verifyRollbacks checks every rollback and abort that awaits verification.
func (c *Controller) verifyRollbacks(ctx context.Context, services []store.Entry) {
	for _, e := range services {
		var after *statev1.Rollout
		err := c.updateAsRequired(replication.Optional(ctx), func(tx store.Tx, durability store.Durability) (err error) {
			after, err = c.verify(tx, e.Member, durability)
			return err
		})
		if err != nil {
			c.failed(ctx, "verify", e.Member, err)
		} else if after != nil {
			c.took(e.Member, Held, after)
			c.again()
		}
	}
}

// verify returns the new record if it reinstated the canary.
func (c *Controller) verify(tx store.Tx, service string, durability store.Durability) (*statev1.Rollout, error) {
	current, err := c.scene(tx, service)
	if err != nil {
		return nil, err
	}
	s := &scene{record: awaitingVerification(current)}
	if s.record == nil {
		return nil, tx.IndexDelete(verifyIndex, service)
	}
	s.now = current.now
	if s.state, err = stateOf(s.record); err != nil {
		return nil, err
	}
	weights, _, weightsErr := c.o.Service.Weights(tx, service)
	stableWindow, stableErr := callcounts.LoadWindow(tx, service, s.state.Plan.Stable)
	canaryWindow, canaryErr := callcounts.LoadWindow(tx, service, s.state.Plan.Canary)
	s.evidence.Endpoints, err = c.o.Service.LegalEndpoints(tx, service, s.state.Plan.Canary)
	if err := cmp.Or(err, weightsErr, stableErr, canaryErr); err != nil {
		return nil, err
	}
	stable := verdict.FailuresAfter(stableWindow, s.record.GetVerifyAfterUnix(), s.record.GetUsual())
	justServed := verdict.OutcomesAfter(stableWindow, max(s.record.GetVerifyAfterUnix(), s.now.Add(-stillServing).Unix())).Serving(1)
	// A later rollout's canary takes over by itself while stable has no endpoint.
	takenOver := current.state.Phase.Live() && current.evidence.Endpoints > 0
	f := &s.evidence.fleet
	f.StableDown = current.evidence.fleet.StableDown && !takenOver && !justServed
	f.StableBroken = !current.evidence.fleet.StableDown && stable.RefutesRollback(verdict.OutcomesAfter(canaryWindow, 0))
	replaced, inUse, err := c.variants.Replaced(tx, service, s.state.Plan.Canary)
	knownFault, faultErr := c.variants.ServesDespiteFault(tx, service, s.state.Plan.Stable)
	onlyCanary, boundariesErr := c.variants.OnlyIn(tx, service, s.state.Plan.Canary)
	if err := cmp.Or(err, faultErr, boundariesErr); err != nil {
		return nil, err
	}
	f.OnlyCanary = onlyCanary
	f.CanaryInUse = inUse
	f.StableBroken = f.StableBroken && !knownFault
	switch {
	case s.now.Sub(units.FromMS(s.record.GetEndedMs())) > verifyPeriod,
		weights.GetRolloutId() != current.state.ID,
		current.state.share() >= s.state.withdrawnShare,
		!f.StableDown && stable.ConfirmsRollback() && replaced:
		s.record.VerifyAfterUnix, current.record.Previous = 0, nil
		return nil, store.Save(tx, records.Key(service), current.record)
	case s.evidence.stableProblem() == "", !s.evidence.canaryServes():
		return nil, nil
	case durability != store.Hard:
		return nil, records.ErrNeedsDurable
	}
	return c.reinstate(tx, service, s, current)
}

// reinstate defers the rollback or abort of s. It supersedes a later rollout, whose
// stable variant is the one that failed.
func (c *Controller) reinstate(tx store.Tx, service string, s, current *scene) (*statev1.Rollout, error) {
	actor, p := "host:"+c.o.HostID, s.state.Plan
	why := p.Canary + " was reinstated because " + p.Stable + " " + s.evidence.stableProblem()
	if current.state.Phase.Live() {
		d := Decision{Next: current.state}
		d.move(Replaced, Superseded, "stable unavailable", why)
		if _, err := c.commit(tx, service, current, d, actor); err != nil {
			return nil, err
		}
		if spec := current.record.GetSpec(); spec.GetAuto() { // nothing newer replaced it, so it starts again
			if err := c.variants.Queue(tx, service, spec.GetCanaryVariant()); err != nil {
				return nil, err
			}
		}
	}
	if current.state.ID != s.state.ID {
		if err := c.archive(tx, service); err != nil {
			return nil, err
		}
	}
	quarantined, err := c.isQuarantined(tx, service, p.Canary)
	if err == nil && quarantined {
		err = c.lift(tx, actor, service, p.Canary, why)
	}
	if err != nil {
		return nil, err
	}
	d := Decision{Next: s.state}
	d.move(Held, Holding, "stable unavailable", s.state.Reason)
	d.Next.cause = s.state.cause
	d.Next.deferred, d.Next.reinstated = s.state.Phase, s.evidence.fleet.StableBroken
	return c.commit(tx, service, s, d, actor)
}
