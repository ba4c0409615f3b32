package rollout

import (
	"context"
	"errors"
	"slices"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

// An idle stable variant can pass its health checks and still fail requests, and
// only traffic reveals that. A rollback or abort to one takes effect immediately
// and is verified afterwards. If stable fails, the canary is reinstated and the
// action is deferred until a small share of trial traffic succeeds.
const (
	verifyIndex  = "rollout/verify"
	verifyPeriod = 5 * time.Minute
	trialShare   = 1 * perPercent
	trialCalls   = 5
)

// outcomes holds a variant's failed or abandoned calls per second, newest first.
type outcomes []rate

func outcomesAfter(w *statev1.Window, second int64) (o outcomes) {
	for _, b := range slices.Backward(w.GetBuckets()) {
		if b.GetSecond() <= second {
			break
		}
		abandoned := total(b.GetCalls().GetAbandoned())
		o = append(o, failures(b.GetCalls()).plus(rate{abandoned, abandoned}))
	}
	return o
}

// latest sums the fewest recent seconds that contain n calls, if there are n.
func (o outcomes) latest(n uint64) (r rate, enough bool) {
	for _, second := range o {
		if r = r.plus(second); r.total >= n {
			return r, true
		}
	}
	return r, false
}

func (o outcomes) failing() bool {
	r, enough := o.latest(minBaseline)
	return enough && r.value() >= 0.9
}

func (o outcomes) serving(calls uint64) bool {
	r, enough := o.latest(calls)
	return enough && r.value() <= 0.2
}

// needsVerification reports whether d ends the rollout by moving traffic from a
// canary that serves to a stable variant that has had little or none.
func needsVerification(s *scene, d Decision) bool {
	idle := s.state.starvesStable() || s.state.deferred != 0
	return (d.Event == Rollback || d.Event == WasAborted) && idle &&
		s.evidence.Endpoints > 0 && !s.evidence.Traffic.canaryRecent.failing()
}

// verifyRollbacks checks every rollback and abort that awaits verification.
func (c *Controller) verifyRollbacks(ctx context.Context, services []store.Entry) {
	for _, e := range services {
		var after *statev1.Rollout
		attempt := func(durability store.Durability) error {
			return c.o.Store.Update(ctx, durability, func(tx store.Tx) (err error) {
				after, err = c.verify(tx, e.Member, durability)
				return err
			})
		}
		err := attempt(store.Soft)
		if errors.Is(err, errTransition) {
			err = attempt(store.Hard)
		}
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
	s, err := c.scene(tx, service)
	if err != nil {
		return nil, err
	}
	if s == nil || s.record.GetVerifyAfterUnix() == 0 {
		return nil, tx.IndexDelete(verifyIndex, service)
	}
	weights, _, err := c.o.Service.Weights(tx, service)
	if err != nil {
		return nil, err
	}
	var window statev1.Window
	if err := loadOptional(tx, windowKey(service, s.state.Plan.Stable), &window); err != nil {
		return nil, err
	}
	stable := outcomesAfter(&window, s.record.GetVerifyAfterUnix())
	switch expired := s.now.Sub(fromMS(s.record.GetEndedMs())) > verifyPeriod; {
	case expired, weights.GetRolloutId() != s.state.ID, len(stable) >= 3 && stable.serving(minBaseline):
		s.record.VerifyAfterUnix = 0
		return nil, store.Save(tx, recordKey(service), s.record)
	case !stable.failing(), s.evidence.Endpoints == 0:
		return nil, nil
	case durability != store.Hard:
		return nil, errTransition
	}
	return c.reinstate(tx, service, s)
}

func (c *Controller) reinstate(tx store.Tx, service string, s *scene) (*statev1.Rollout, error) {
	actor, p := "host:"+c.o.HostID, s.state.Plan
	quarantined, err := c.isQuarantined(tx, service, p.Canary)
	if err == nil && quarantined {
		err = c.lift(tx, actor, service, p.Canary, "rollback deferred: "+p.Stable+" fails its requests")
	}
	if err != nil {
		return nil, err
	}
	d := Decision{Next: s.state}
	d.move(Held, Holding, "stable unavailable", s.state.Reason)
	d.Next.deferred, d.Next.reinstated = s.state.Phase, true
	s.evidence.fleet.stableBroken = true
	return c.commit(tx, service, s, d, actor)
}
