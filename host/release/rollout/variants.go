package rollout

import (
	"context"

	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/host/release/variants"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file connects the controller to package variants, which has the lifecycle of variants.

// DefaultStandbySeconds applies to a template with auto and without standby_seconds.
const DefaultStandbySeconds = variants.DefaultStandbySeconds

func newVariantManager(c *Controller) *variants.Manager {
	o := c.o
	fleet, _ := o.Service.(variants.Fleet)
	records, _ := o.Service.(variants.Records)
	return &variants.Manager{
		Store: o.Store, Service: o.Service, Fleet: fleet, Records: records, Rollouts: actions{c}, Audit: o.Audit,
		Actor: "host:" + o.HostID, Heartbeat: o.Heartbeat, WallClock: o.WallClock,
		CheckIdle: o.CheckIdle, LastRestore: o.LastRestore, Heard: o.Heard, UnconfirmedCallers: o.UnconfirmedCallers,
	}
}

// Expect records that the caller will release a variant itself, as a deployment does. The
// variant is no longer retired or due to be, and does not start an automatic rollout.
func (c *Controller) Expect(tx store.Tx, service, variant string) error {
	return c.variants.Expect(tx, service, variant)
}

// Standbys lists the replaced variants that can take the traffic back immediately.
func (c *Controller) Standbys(tx store.ReadTx, service string) ([]string, error) {
	return c.variants.Standbys(tx, service)
}

// VariantStatus describes a variant. An unknown service or variant is not an error.
func (c *Controller) VariantStatus(tx store.ReadTx, service, variant string) (*donav1.VariantStatus, error) {
	return c.variants.Status(tx, service, variant)
}

// SyncVariants follows a controller's rolling update, and returns the status of its canary or
// else of its stable variant. The host acts once on each revision, so that polling does not undo
// what an operator does. prepare runs first, in the same transaction.
func (c *Controller) SyncVariants(ctx context.Context, actor string, req *donav1.SyncVariantsRequest, prepare func(store.Tx) error) (status *donav1.VariantStatus, err error) {
	var current bool
	read := func(tx store.ReadTx) (err error) {
		status, current, err = c.variants.SyncedStatus(tx, req)
		return err
	}
	if err := c.o.Store.View(ctx, read); err != nil || current {
		return status, err
	}
	defer c.again()
	err = c.o.Store.Update(store.WithPriority(ctx, store.Critical), store.Hard, func(tx store.Tx) error {
		if err := read(tx); err != nil || current {
			return err
		}
		if err := prepare(tx); err != nil {
			return err
		}
		if err := c.variants.Sync(tx, actor, req); err != nil {
			return err
		}
		return read(tx)
	})
	return status, err
}

// actions implements variants.Rollouts without adding exported methods to Controller.
type actions struct{ *Controller }

func (a actions) do(tx store.Tx, actor, service string, op Op, reason string) error {
	_, _, err := a.operate(tx, actor, service, op, reason)
	return err
}

func (a actions) Supersede(tx store.Tx, actor, service, reason string) error {
	return a.do(tx, actor, service, Supersede, reason)
}

func (a actions) Abort(tx store.Tx, actor, service, reason string) error {
	return a.do(tx, actor, service, Abort, reason)
}

func (a actions) Approve(tx store.Tx, actor, service, reason string) error {
	return a.do(tx, actor, service, Approve, reason)
}

func (a actions) Switch(tx store.Tx, actor string, spec *donav1.StartRolloutRequest, reason string) (string, error) {
	return a.switchTo(tx, actor, spec, reason)
}

func (a actions) Lift(tx store.Tx, actor, service, variant, reason string) error {
	return a.lift(tx, actor, service, variant, reason)
}

func (a actions) Accept(tx store.Tx, actor string, req *donav1.ControlRolloutRequest) error {
	return a.accept(tx, actor, req)
}

func (actions) CheckAccept(req *donav1.ControlRolloutRequest) error { return checkAccept(req) }

func (a actions) StatusOf(tx store.ReadTx, service string, r *statev1.Rollout) (*donav1.RolloutStatus, error) {
	return a.statusOf(tx, service, r)
}

func (a actions) StatusForController(tx store.ReadTx, service string, r *statev1.Rollout) (*donav1.RolloutStatus, error) {
	return a.summarizedStatus(tx, service, r, summary.ForController)
}

func (a actions) RollBackTo(tx store.Tx, service, variant string, plan variants.Return, breach variants.Breach) (_ *statev1.Rollout, err error) {
	actor := "host:" + a.o.HostID
	if plan.Supersede {
		err = a.Supersede(tx, actor, service, "its stable variant "+plan.From+" was rolled back")
	}
	if err != nil || plan.Done {
		return nil, err
	}
	var s *scene
	if plan.UndoLatest {
		s, err = a.scene(tx, service)
	} else {
		s, err = a.asPromoted(tx, actor, service, variant, plan)
	}
	if err != nil {
		return nil, err
	}
	// If only some boundaries lack the earlier variant, a deferred rollback moves all other callers.
	partial := len(s.evidence.fleet.OnlyCanary) > 0 && !s.evidence.fleet.StableDown
	if plan.UndoLatest && s.evidence.stableProblem() != "" && !partial {
		return nil, nil
	}
	s.record.BreachDifferences = withoutEmpty([]string{breach.Difference})
	s.record.AllDifferences = s.record.BreachDifferences
	d, cause := Decision{Next: s.state}, transitionCause{kind: breach.Cause}
	if breach.Check != nil {
		check, err := checkAfterPromotion(tx, breach.Watch, breach.Check)
		if err != nil {
			return nil, err
		}
		d.Decisive, cause.check = &check, check.Name
		s.record.BreachDifferences = check.namedDifferences()
		s.record.AllDifferences = s.record.BreachDifferences
	}
	d.withdraw(RolledBack, s.evidence, cause, "breach", breach.Reason)
	return a.commit(tx, service, s, d, actor)
}
