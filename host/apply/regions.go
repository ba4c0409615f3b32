package apply

import (
	"context"
	"errors"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/boundaries"
	regiontable "github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// regionsKey is the only key of a document that defines regions instead of a service.
const regionsKey = "regions"

// A region is what a file says about one. What it omits keeps its stored value, even with prune.
type region struct {
	boundary string
	networks *[]string
}

func regionsField(all map[string]*region) field {
	return field{regionsKey, named(all, regiontable.MaxRegions, regionCodec).with(notNull),
		"The cluster's regions, by name, in a document without `service`. Changing them requires the admin role. A region that you omit is kept, even with `--prune`."}
}

func regionCodec(r *region) codec {
	networks := func(p *[]string) codec { return set(p, regiontable.MaxNetworks, nil) }
	return object([]field{
		{"boundary", text(&r.boundary, limits.Name).with(notNull), "The region's callers get only the endpoints in regions with the same boundary. If you omit the key, the stored value is kept, even with `--prune`."},
		{"networks", optional(&r.networks, networks).with(notNull), "The region's addresses, such as `10.1.0.0/16`. If you omit the key, the stored list is kept, even with `--prune`."},
	})
}

func (r *region) request(name string) *donav1.SetRegionRequest {
	req := &donav1.SetRegionRequest{Name: name}
	if r.boundary != "" {
		req.Boundary = &r.boundary
	}
	if r.networks != nil {
		req.Networks, req.ClearNetworks = *r.networks, len(*r.networks) == 0
	}
	return req
}

func regionText(r *donav1.Region) string {
	if r == nil {
		return ""
	}
	shown := &region{boundary: r.Boundary}
	if len(r.Networks) > 0 {
		shown.networks = &r.Networks
	}
	return render(regionCodec(shown))
}

func (d *document) readRegions() {
	d.regions = map[string]*region{}
	d.inspect(false, object([]field{schemaField(), regionsField(d.regions)}).read)
	maps.DeleteFunc(d.regions, func(_ string, r *region) bool { return r == nil }) // reported as invalid
	for name, r := range d.regions {
		_, err := (*regiontable.Table)(nil).Merge(r.request(name))
		d.inspect(false, func(root strict.Value) { reject(locate(root, regionsKey, name), err) })
	}
}

// regionDocuments returns those that define regions.
func regionDocuments(docs []*document) []*document {
	return slices.DeleteFunc(slices.Clone(docs), func(d *document) bool { return d.regions == nil })
}

// A regionPlan changes the regions of all files together.
type regionPlan struct {
	*run
	doc    *document // the first that changes a region; it gets the problems of the whole change
	edits  []boundaries.Edit
	result *donav1.ServiceChanges
}

// planRegions returns nil if no file has regions. Rejections become problems of the documents.
func (r *run) planRegions(ctx context.Context, docs []*document) (*regionPlan, error) {
	if docs = regionDocuments(docs); len(docs) == 0 {
		return nil, nil
	}
	var stored *regiontable.Table
	if err := r.Store.View(ctx, func(tx store.ReadTx) (err error) {
		stored, err = regiontable.Load(tx)
		if errors.Is(err, store.ErrDamaged) {
			return nil // the editor replaces corrupt regions, if the request forces it
		}
		return err
	}); err != nil {
		return nil, err
	}
	p := &regionPlan{run: r, result: &donav1.ServiceChanges{}}
	isDeployer := r.caller.Authorize != nil && !r.caller.Admin
	defined := map[string]*region{}
	for _, d := range docs {
		maps.Copy(defined, d.regions)
		for _, name := range slices.Sorted(maps.Keys(d.regions)) {
			if changed := p.add(d, name, stored); changed && isDeployer {
				_ = d.report(refusal.New(refusal.Denied, "changing a region requires the admin role"), regionsKey, name) // returns only other errors
			}
		}
	}
	if isDeployer { // who may not list the regions
		return p, nil
	}
	if kept := omittedRegions(stored, defined); len(kept) > 0 {
		p.result.Warnings = append(p.result.Warnings, "not in the files, and kept; only dona region set and delete remove them: "+summarize(kept))
	}
	return p, nil
}

// add plans one region, and reports whether it changes.
func (p *regionPlan) add(d *document, name string, stored *regiontable.Table) bool {
	req, old := d.regions[name].request(name), stored.Get(name)
	next, err := stored.Merge(req)
	if err != nil || proto.Equal(old, next) { // readRegions has reported the error
		return false
	}
	c := &donav1.SettingChange{Path: regionsKey + "." + name, Action: "update", Before: regionText(old), After: regionText(next)}
	if old == nil {
		c.Action = "create"
	}
	if p.doc == nil {
		p.doc = d
	}
	p.edits, p.result.Changes = append(p.edits, boundaries.Merge(req)), append(p.result.Changes, c)
	return true
}

func omittedRegions(stored *regiontable.Table, defined map[string]*region) (paths []string) {
	for _, old := range stored.All() {
		r, path := defined[old.Name], regionsKey+"."+old.Name
		if r == nil {
			paths = append(paths, path)
			continue
		}
		if r.boundary == "" && old.Boundary != "" {
			paths = append(paths, path+".boundary")
		}
		if r.networks == nil && len(old.Networks) > 0 {
			paths = append(paths, path+".networks")
		}
	}
	return paths
}

// execute checks the change as dona region set does, and applies it unless this is a preview. It
// adds the result to reply. The plan may be nil.
func (p *regionPlan) execute(ctx context.Context, reply *donav1.ApplyReply) (err error) {
	if p == nil {
		return nil
	}
	if len(p.edits) > 0 {
		options := boundaries.Options{Force: p.request.Force, ReleaseCallers: p.request.ReleaseCallers, DryRun: p.dryRun}
		editor := boundaries.Editor{Store: p.Store, Audit: p.Audit, Plane: p.Plane}
		if reply.RegionEffect, err = editor.Change(ctx, p.caller.Actor, options, p.edits...); err != nil {
			reply.RegionEffect, err = nil, p.doc.report(err, regionsKey)
		} else if !options.Allow(reply.RegionEffect) {
			p.reportUnconfirmed(options, reply.RegionEffect)
		}
		reply.Problems = problemsOf([]*document{p.doc})
	}
	if len(reply.Problems) == 0 {
		reply.Regions = p.result
	}
	return err
}

// reportUnconfirmed names the flags that an effect requires. A preview only warns.
func (p *regionPlan) reportUnconfirmed(given boundaries.Options, effect *donav1.RegionChange) {
	harm, flags := residency.Unconfirmed(effect, given.Force, given.ReleaseCallers)
	text := "the change would " + harm + "; fix what is listed, or apply with " + flags
	if p.dryRun {
		p.result.Warnings = append(p.result.Warnings, text)
	} else {
		p.doc.reportf([]string{regionsKey}, "%s", text)
	}
}
