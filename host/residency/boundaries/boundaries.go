// Package boundaries changes the cluster's regions. It first works out what a change would take
// out of service, from the snapshots that the connected callers would get, and which callers it
// would release. Package api calls it.
package boundaries

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Editor changes the regions.
type Editor struct {
	Store store.Store
	Audit *audit.Log
	Plane *service.Plane
}

// Options are what the admin has confirmed about a change.
type Options struct {
	Force          bool // it may take something out of service
	ReleaseCallers bool // it may release callers
	DryRun         bool
}

// Allow reports whether a change with this effect may be applied.
func (o Options) Allow(effect *donav1.RegionChange) bool {
	harm, _ := residency.Unconfirmed(effect, o.Force, o.ReleaseCallers)
	return harm == ""
}

// An Edit changes one region.
type Edit struct {
	name string
	// result returns the region as it should be, or nil to delete it.
	result func(*regions.Table) (*donav1.Region, error)
}

// Merge returns the edit that changes only what a request sets. It ignores the request's options.
func Merge(req *donav1.SetRegionRequest) Edit {
	return Edit{req.Name, func(t *regions.Table) (*donav1.Region, error) { return t.Merge(req) }}
}

// Remove returns the edit that deletes a region.
func Remove(name string) Edit {
	return Edit{name, func(t *regions.Table) (*donav1.Region, error) {
		if err := refusal.Check("name", limits.Name(name)); err != nil {
			return nil, err
		}
		if t.Get(name) == nil {
			return nil, refusal.New(refusal.NotFound, "region %s not found", name)
		}
		return nil, nil
	}}
}

// Set creates or changes a region.
func (e Editor) Set(ctx context.Context, actor string, req *donav1.SetRegionRequest) (*donav1.RegionChange, error) {
	return e.Change(ctx, actor, Options{req.Force, req.ReleaseCallers, req.DryRun}, Merge(req))
}

// Delete deletes a region.
func (e Editor) Delete(ctx context.Context, actor string, req *donav1.DeleteRegionRequest) (*donav1.RegionChange, error) {
	return e.Change(ctx, actor, Options{req.Force, req.ReleaseCallers, req.DryRun}, Remove(req.Name))
}

var errConcurrent = refusal.New(refusal.Aborted, "another change of the regions came first; repeat the command")

// Change checks the joint effect of some edits and, if o allows it, applies them in one transaction.
// The reply has Region and Previous only if there is one edit.
func (e Editor) Change(ctx context.Context, actor string, o Options, edits ...Edit) (reply *donav1.RegionChange, err error) {
	ctx = store.WithPriority(ctx, store.Critical) // a full store must not keep a boundary open
	const attempts = 5
	for range attempts {
		reply, err = e.attempt(ctx, actor, o, edits)
		if !errors.Is(err, errConcurrent) {
			break
		}
	}
	return reply, err
}

// plan is a change as of one version of the regions.
type plan struct {
	version       uint64
	corrupt       bool // the change replaces regions that cannot be read
	before, after *regions.Table
	changed       []string // the regions that differ
}

func (e Editor) attempt(ctx context.Context, actor string, o Options, edits []Edit) (*donav1.RegionChange, error) {
	var p plan
	if err := e.Store.View(ctx, func(tx store.ReadTx) (err error) {
		p, err = makePlan(tx, o, edits)
		return err
	}); err != nil {
		return nil, err
	}
	reply := new(donav1.RegionChange)
	if len(edits) == 1 {
		reply.Region, reply.Previous = p.after.Get(edits[0].name), p.before.Get(edits[0].name)
	}
	if len(p.changed) == 0 {
		reply.Applied = true
		return reply, nil
	}
	if !p.corrupt {
		if err := e.addEffect(ctx, p, reply); err != nil {
			return nil, err
		}
	}
	if o.DryRun || !o.Allow(reply) {
		return reply, nil
	}
	reply.Applied = true
	return reply, audit.Guard(e.Store).Update(ctx, store.Hard, func(tx store.Tx) error {
		final, err := makePlan(tx, o, edits)
		if err != nil {
			return err
		}
		if final.version != p.version {
			return errConcurrent
		}
		if err := final.after.Save(tx, len(reply.ExcludedEndpoints) > 0); err != nil {
			return err
		}
		for _, name := range final.changed {
			change := proto.CloneOf(reply)
			change.Region, change.Previous = final.after.Get(name), final.before.Get(name)
			if err := e.Audit.Append(tx, audit.HostChain, entry(actor, name, change)); err != nil {
				return err
			}
		}
		return nil
	})
}

func makePlan(tx store.ReadTx, o Options, edits []Edit) (p plan, err error) {
	record, err := tx.Get(regions.Key)
	if err != nil {
		return p, err
	}
	p.version = record.Version
	p.before, err = regions.Load(tx)
	p.corrupt = errors.Is(err, store.ErrDamaged)
	switch {
	case p.corrupt && !o.Force:
		return p, refusal.New(refusal.Precondition, "the stored regions are corrupt, so no snapshot changes; restore a backup, or set every region again, the first with --boundary and --force")
	case err != nil && !p.corrupt:
		return p, err
	}
	p.after = p.before
	for _, edit := range edits {
		if err := p.apply(tx, edit); err != nil {
			return p, err
		}
	}
	if err := p.after.CheckNewNames(p.before); err != nil {
		return p, err
	}
	opensAll := p.corrupt && len(p.after.Boundaries()) == 0
	if opensAll && !o.ReleaseCallers {
		return p, refusal.New(refusal.Precondition, "the stored regions are corrupt, and replacing them without a boundary would release every caller; set a region with --boundary first, or add --release-callers")
	}
	return p, nil
}

func (p *plan) apply(tx store.ReadTx, edit Edit) error {
	region, err := edit.result(p.after)
	if err != nil {
		return err
	}
	if proto.Equal(region, p.after.Get(edit.name)) {
		return nil
	}
	p.changed = append(p.changed, edit.name)
	p.after, err = p.after.With(edit.name, region, tx.Now())
	return err
}

func entry(actor, name string, c *donav1.RegionChange) audit.Entry {
	e := audit.Entry{Kind: residency.KindRegionSet, Actor: actor, Detail: map[string]string{
		"region":            name,
		"boundary":          c.Region.GetBoundary(),
		"networks":          audit.Value(c.Region.GetNetworks()),
		"previous_boundary": c.Previous.GetBoundary(),
		"previous_networks": audit.Value(c.Previous.GetNetworks()),
	}}
	if c.Region == nil {
		e.Kind = residency.KindRegionDelete
	}
	if c.Previous == nil {
		e.Detail["created"] = "true"
	}
	if !(Options{}).Allow(c) {
		e.Detail["forced"] = "true"
	}
	return e
}
