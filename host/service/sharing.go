package service

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func checkShared(req *donav1.SetSharedServiceRequest) error {
	if err := refusal.Check("service", limits.Service(req.GetService())); err != nil || req.GetDelete() {
		return err
	}
	switch empty := len(req.Consumers) == 0; {
	case empty && !req.Nobody:
		return refusal.Field("consumers", "is empty: list service names or * for all, set nobody, or use delete to remove the rule")
	case !empty && req.Nobody:
		return refusal.Field("nobody", "cannot be combined with consumers")
	}
	return cmp.Or(sharing.CheckConsumers("consumers", req.Consumers), checkRuleRegions(req))
}

// SetShared replaces or deletes a service's sharing rule, and creates the service if necessary. The
// same rule again changes nothing and writes no entry. Refusals: Invalid; NotFound if there is
// no rule to delete; Exhausted at the limit of services.
func (p *Plane) SetShared(ctx context.Context, actor string, req *donav1.SetSharedServiceRequest) error {
	if err := checkShared(req); err != nil {
		return err
	}
	return Sharer{p}.update(ctx, req.Service, func(e sharingEdit) error {
		if req.Delete {
			return e.clear(actor)
		}
		rule := &donav1.SharedService{Service: req.Service, Consumers: req.Consumers, AllowedRegions: req.AllowedRegions}
		if keepsRegions(req) {
			rule.AllowedRegions = e.old.Rule.GetAllowedRegions()
		}
		return e.put(actor, &statev1.SharedState{Shared: rule})
	})
}

// A Sharer changes the sharing rules of a plane's services.
type Sharer struct{ plane *Plane }

// NewSharer returns the sharer of a plane.
func NewSharer(p *Plane) Sharer { return Sharer{p} }

// ChangeConsumers adds and removes consumers in one transaction.
func (s Sharer) ChangeConsumers(ctx context.Context, actor string, req *donav1.ChangeConsumersRequest) error {
	if err := sharing.CheckChange(req); err != nil {
		return err
	}
	return s.update(ctx, req.Service, func(e sharingEdit) error {
		var head statev1.ServiceHead
		if _, err := stored.Load(e.tx, headKey(req.Service), &head); err != nil {
			return err
		}
		next, err := e.old.Changed(req, hasServed(&head) || head.Flags > 0)
		if err != nil {
			return err
		}
		return e.put(actor, next)
	})
}

// Upgrade gives a TCP service that has no record one: its callers if it was open, and otherwise the
// closed default. The write is best-effort, which leaves it without a time. In a store that has lost
// data, it therefore never wins against an admin's rule in a host's copy.
func (s Sharer) Upgrade(ctx context.Context, service string, callers []string) error {
	return s.plane.store.Update(ctx, store.Soft, func(tx store.Tx) error {
		old, err := sharing.Load(tx, service)
		switch {
		case err != nil || old.Stored || !old.TCP:
			return err
		case old.AwaitsUpgrade():
			return sharingEdit{s.plane, tx, old}.put(s.plane.host, sharing.Upgraded(service, callers))
		}
		return sharing.CloseByDefault(tx, service)
	})
}

func (s Sharer) update(ctx context.Context, service string, edit func(sharingEdit) error) error {
	ctx = store.WithPriority(ctx, store.Critical) // a full store must not keep a caller's access open
	// After a failover, the hosts restore the rule from their copies.
	return s.plane.store.Update(replication.Optional(ctx), store.Hard, func(tx store.Tx) error {
		old, err := sharing.Load(tx, service)
		if err != nil {
			return err
		}
		return edit(sharingEdit{s.plane, tx, old})
	})
}

// A sharingEdit changes one service's rule within a transaction.
type sharingEdit struct {
	plane *Plane
	tx    store.Tx
	old   sharing.Access
}

func (e sharingEdit) put(actor string, next *statev1.SharedState) error {
	if proto.Equal(e.old.Rule, next.Shared) && e.old.Origin == next.Origin {
		return nil
	}
	// A new version, because the rule decides who gets server-only flags.
	if err := e.plane.touch(e.tx, e.old.Service, change{urgent: true, configured: true}); err != nil {
		return err
	}
	if err := store.Save(e.tx, sharing.Key(e.old.Service), next); err != nil {
		return err
	}
	return e.audit("shared.set", actor, next.Shared)
}

// clear closes a TCP service, and opens any other.
func (e sharingEdit) clear(actor string) error {
	service := e.old.Service
	var err error
	switch {
	case e.old.TCP && e.old.Origin == statev1.SharedState_ORIGIN_TCP_DEFAULT:
		return nil
	case e.old.TCP:
		err = store.Save(e.tx, sharing.Key(service), sharing.Closed(service))
	case e.old.Rule == nil:
		return refusal.New(refusal.NotFound, "service %s has no sharing rule to delete", service)
	default:
		err = e.tx.Delete(sharing.Key(service))
	}
	if err != nil {
		return err
	}
	if err := e.plane.touch(e.tx, service, change{urgent: true}); err != nil {
		return err
	}
	return e.audit("shared.delete", actor, e.old.Rule)
}

func (e sharingEdit) audit(kind, actor string, rule *donav1.SharedService) error {
	detail := map[string]string{"consumers": audit.Value(rule.GetConsumers()), "allowed_regions": audit.Value(rule.GetAllowedRegions())}
	return e.plane.audit.Append(e.tx, e.old.Service, audit.Entry{Kind: kind, Actor: actor, Detail: detail})
}

// restore makes a record from a host's copy the service's. next has no rule if that was deleted.
func (e sharingEdit) restore(actor string, next *statev1.SharedState) error {
	switch {
	case next.Shared != nil:
		return e.put(actor, next)
	case e.old.Rule == nil:
		return nil
	}
	return e.clear(actor)
}
