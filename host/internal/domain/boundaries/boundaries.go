// Package boundaries changes the cluster's regions. It first works out what a change would take
// out of service, from the snapshots that the connected callers would get. Package api calls it.
package boundaries

import (
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/state/cluster"
	"github.com/dodona-project/dodona/host/internal/state/regions"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Editor changes the regions.
type Editor struct {
	Store store.Store
	Audit *audit.Log
	Plane *service.Plane
}

// request is a change of one region.
type request struct {
	name          string
	force, dryRun bool
	// result returns the region as it should be, or nil to delete it.
	result func(*regions.Table) (*donav1.Region, error)
}

// Set creates or changes a region.
func (e Editor) Set(ctx context.Context, actor string, req *donav1.SetRegionRequest) (*donav1.RegionChange, error) {
	return e.change(ctx, actor, request{req.Name, req.Force, req.DryRun, func(t *regions.Table) (*donav1.Region, error) { return t.Merge(req) }})
}

// Delete deletes a region.
func (e Editor) Delete(ctx context.Context, actor string, req *donav1.DeleteRegionRequest) (*donav1.RegionChange, error) {
	if err := refusal.Check("name", limits.Name(req.Name)); err != nil {
		return nil, err
	}
	return e.change(ctx, actor, request{req.Name, req.Force, req.DryRun, func(t *regions.Table) (*donav1.Region, error) {
		if t.Get(req.Name) == nil {
			return nil, refusal.New(refusal.NotFound, "region %s not found", req.Name)
		}
		return nil, nil
	}})
}

var errConcurrent = refusal.New(refusal.Aborted, "another change of the regions came first; repeat the command")

func (e Editor) change(ctx context.Context, actor string, req request) (reply *donav1.RegionChange, err error) {
	const attempts = 5
	for range attempts {
		reply, err = e.attempt(ctx, actor, req)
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
	region        *donav1.Region
}

func (e Editor) attempt(ctx context.Context, actor string, req request) (*donav1.RegionChange, error) {
	var p plan
	if err := e.Store.View(ctx, func(tx store.ReadTx) (err error) {
		p, err = makePlan(tx, req, tx.Now())
		return err
	}); err != nil {
		return nil, err
	}
	reply := &donav1.RegionChange{Region: p.region, Previous: p.before.Get(req.name)}
	if proto.Equal(reply.Region, reply.Previous) {
		reply.Applied = true
		return reply, nil
	}
	if !p.corrupt {
		if err := e.addEffect(ctx, p, reply); err != nil {
			return nil, err
		}
	}
	if req.dryRun || disrupts(reply) && !req.force {
		return reply, nil
	}
	reply.Applied = true
	return reply, audit.Guard(e.Store).Update(ctx, store.Hard, func(tx store.Tx) error {
		final, err := makePlan(tx, req, tx.Now())
		if err != nil {
			return err
		}
		if final.version != p.version {
			return errConcurrent
		}
		if err := final.after.Save(tx); err != nil {
			return err
		}
		return e.Audit.Append(tx, audit.HostChain, entry(actor, req.name, reply))
	})
}

func makePlan(tx store.ReadTx, req request, now time.Time) (p plan, err error) {
	record, err := tx.Get(regions.Key)
	if err != nil {
		return p, err
	}
	p.version = record.Version
	p.before, err = regions.Load(tx)
	p.corrupt = errors.Is(err, store.ErrDamaged)
	switch {
	case p.corrupt && !req.force:
		return p, refusal.New(refusal.Precondition, "the stored regions are corrupt, so no snapshot changes; restore a backup, or set every region again, the first with --force")
	case err != nil && !p.corrupt:
		return p, err
	}
	if p.region, err = req.result(p.before); err != nil {
		return p, err
	}
	if p.region != nil {
		if err := checkHosts(tx); err != nil {
			return p, err
		}
	}
	p.after, err = p.before.With(req.name, p.region, now)
	return p, err
}

func checkHosts(tx store.ReadTx) error {
	older, err := cluster.WithoutBoundaries(tx)
	if err != nil || len(older) == 0 {
		return err
	}
	return refusal.New(refusal.Precondition, "regions require every host to run 0.9.0 or later; upgrade %s first", strings.Join(older, ", "))
}

func disrupts(c *donav1.RegionChange) bool {
	return len(c.LostServices)+len(c.LostIngresses)+len(c.ExcludedEndpoints) > 0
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
	if disrupts(c) {
		e.Detail["forced"] = "true"
	}
	return e
}
