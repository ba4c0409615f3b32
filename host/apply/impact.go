package apply

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	regiontable "github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func addImpact(c *donav1.SettingChange, format string, args ...any) {
	c.Impact = append(c.Impact, fmt.Sprintf(format, args...))
}

// previewResidency adds the impact of a changed residency policy or exception from boundaries.
func (p *plan) previewResidency(ctx context.Context) error {
	residency, exception := p.change("policy.residency"), p.change("policy.cross_boundary")
	if residency == nil && exception == nil {
		return nil
	}
	var snapshot *service.Snapshot
	var table *regiontable.Table
	if err := p.Store.View(ctx, func(tx store.ReadTx) (err error) {
		if snapshot, err = p.Plane.Build(tx, p.doc.service, nil); err != nil {
			return err
		}
		table, err = regiontable.Load(tx)
		return err
	}); err != nil {
		return err
	}
	next := proto.CloneOf(p.base.policy)
	if residency != nil {
		next.Residency = p.doc.residency
		p.previewRegions(residency, snapshot.Config.Endpoints)
	}
	if exception != nil {
		next.CrossBoundary = p.doc.crossBoundary != nil && *p.doc.crossBoundary
		previewException(exception, table, next, snapshot.Config.Endpoints)
	}
	for _, boundary := range table.Boundaries() {
		serves := func(policy *donav1.ServicePolicy) bool {
			return slices.ContainsFunc(snapshot.Config.Endpoints, func(e *donav1.Endpoint) bool {
				reachable := policy.CrossBoundary || table.BoundaryOf(e.Region) == boundary
				return reachable && e.LbWeight > 0 && allows(policy.Residency, e)
			})
		}
		if serves(p.base.policy) && !serves(next) {
			addImpact(cmp.Or(exception, residency), "leaves the callers inside boundary %s without an endpoint", boundary)
		}
	}
	return nil
}

func allows(r *donav1.ResidencyPolicy, e *donav1.Endpoint) bool {
	return r == nil || slices.Contains(r.AllowedRegions, e.Region)
}

func endpointLabel(e *donav1.Endpoint) string {
	return fmt.Sprintf("%s (%s, region %q)", e.Id, e.Variant, e.Region)
}

// previewException lists the endpoints that each boundary's callers gain or lose with cross_boundary.
func previewException(c *donav1.SettingChange, table *regiontable.Table, next *donav1.ServicePolicy, endpoints []*donav1.Endpoint) {
	if len(table.Boundaries()) == 0 {
		addImpact(c, "has no effect until a region has a boundary")
	}
	for _, boundary := range table.Boundaries() {
		var outside []string
		for _, e := range endpoints {
			if allows(next.Residency, e) && table.BoundaryOf(e.Region) != boundary {
				outside = append(outside, endpointLabel(e))
			}
		}
		switch {
		case len(outside) == 0:
			addImpact(c, "no endpoint is outside boundary %s now", boundary)
		case next.CrossBoundary:
			addImpact(c, "lets calls leave boundary %s, to %s", boundary, summarize(outside))
		default:
			addImpact(c, "keeps calls inside boundary %s, away from %s", boundary, summarize(outside))
		}
	}
}

// previewRegions lists the endpoints that a new residency policy excludes or admits.
func (p *plan) previewRegions(c *donav1.SettingChange, endpoints []*donav1.Endpoint) {
	var excluded, admitted []string
	loses, remaining := map[string]bool{}, map[string]uint32{}
	for _, e := range endpoints {
		before, after := allows(p.base.policy.Residency, e), allows(p.doc.residency, e)
		label := endpointLabel(e)
		switch {
		case before && !after:
			excluded, c.ExcludedEndpoints, loses[e.Variant] = append(excluded, label), append(c.ExcludedEndpoints, e.Id), true
		case after && !before:
			admitted = append(admitted, label)
		}
		if after {
			remaining[e.Variant] += e.LbWeight
		}
	}
	if total := len(endpoints); len(excluded) > 0 {
		addImpact(c, "excludes %d of %d endpoints: %s", len(excluded), total, summarize(excluded))
	} else {
		addImpact(c, "excludes no endpoints")
	}
	if len(admitted) > 0 {
		addImpact(c, "admits %s", summarize(admitted))
	}
	for _, variant := range slices.Sorted(maps.Keys(loses)) {
		if remaining[variant] == 0 {
			addImpact(c, "leaves variant %s without an eligible endpoint", variant)
		}
	}
}

// previewFlag counts the buckets whose result changes. Either flag may be nil. The host
// does not know users' attributes, so a share is relative to the users that reach it.
func previewFlag(c *donav1.SettingChange, old, next *donav1.FlagRule) {
	if old != nil && next != nil && old.Disabled != next.Disabled {
		addImpact(c, "%s the flag and all of its rules", map[bool]string{true: "disables", false: "enables"}[next.Disabled])
	}
	if c.MovedBasisPoints = moved(percentageRanges(old, next), percentageRanges(next, old)); c.MovedBasisPoints > 0 {
		users := "users"
		if len(old.GetPrerequisites())+len(next.GetPrerequisites()) > 0 {
			users = "the users that meet the prerequisites and match no rule"
		} else if len(old.GetTargeting())+len(next.GetTargeting()) > 0 {
			users = "the users that match no rule"
		}
		addImpact(c, "moves %s of %s", formatShare(c.MovedBasisPoints), users)
	}
	if old == nil || next == nil || old.Disabled || next.Disabled {
		return
	}
	before, after := &donav1.TargetingRule{Conditions: old.Prerequisites}, &donav1.TargetingRule{Conditions: next.Prerequisites}
	if shape(before) == shape(after) {
		previewRule(c, "require", before, after)
	}
	earlier := map[string][]*donav1.TargetingRule{}
	for _, t := range old.Targeting {
		key := shape(t)
		earlier[key] = append(earlier[key], t)
	}
	for i, t := range next.Targeting {
		if key := shape(t); len(earlier[key]) > 0 {
			if !flagrule.Routes(next) || hasVariant(earlier[key][0]) || hasVariant(t) {
				previewRule(c, fmt.Sprintf("match[%d]", i), earlier[key][0], t)
			}
			earlier[key] = earlier[key][1:]
		}
	}
}

// inEffect returns a flag as callers apply it, which is without its quarantined variants. f may be nil.
func (t traffic) inEffect(f *donav1.FlagRule) *donav1.FlagRule {
	if f == nil || len(t.quarantined) == 0 || !flagrule.Routes(f) {
		return f
	}
	omit := func(variant *string) {
		if slices.Contains(t.quarantined, *variant) {
			*variant = ""
		}
	}
	f = proto.CloneOf(f)
	omit(&f.RolloutVariant)
	for _, rule := range f.Targeting {
		omit(&rule.Variant)
		for _, share := range rule.Split {
			omit(&share.Variant)
		}
	}
	return f
}

func hasVariant(t *donav1.TargetingRule) bool {
	ranges, _ := splitRanges(t)
	return slices.ContainsFunc(ranges, func(r bucketRange) bool { return r.variant != "" })
}

// shape identifies a rule by its conditions, whatever their percentages.
func shape(t *donav1.TargetingRule) string {
	conditions := flagrule.Conditions(proto.CloneOf(t))
	for _, c := range conditions {
		if cohort, ok := c.Subject.(*donav1.Condition_BasisPoints); ok {
			cohort.BasisPoints, c.Bucketing = 0, nil
		}
	}
	return flagrule.FormatConditions(conditions...)
}

// previewRule compares two rules of the same shape.
func previewRule(c *donav1.SettingChange, name string, old, next *donav1.TargetingRule) {
	for i := range min(len(old.Conditions), len(next.Conditions)) {
		before, after := old.Conditions[i], next.Conditions[i]
		if a, b := before.GetBasisPoints(), after.GetBasisPoints(); !equal(before.Bucketing, after.Bucketing) {
			addImpact(c, "%s selects a new cohort, because its bucketing changes", name)
		} else if a != b {
			addImpact(c, "%s moves %s of the users that it applies to", name, formatShare(max(a, b)-min(a, b)))
		}
	}
	before, totalBefore := splitRanges(old)
	after, totalAfter := splitRanges(next)
	rehashed := !equal(old.Bucketing, next.Bucketing) || old.Bucketing.GetUnleash() && totalBefore != totalAfter
	if rehashed && len(before) > 1 && len(after) > 1 {
		addImpact(c, "%s reassigns all of its users, because its bucketing changes", name)
	} else if n := moved(before, after); n > 0 {
		addImpact(c, "%s moves %s of its users to a different result", name, formatShare(n))
	}
}

// A bucketRange starts at the end of the previous one.
type bucketRange struct {
	end     uint32
	variant string
}

// percentageRanges assumes that a missing flag behaves like the other one's default.
func percentageRanges(f, other *donav1.FlagRule) []bucketRange {
	switch {
	case f == nil:
		return []bucketRange{{bucket.Buckets, other.GetDefaultVariant()}}
	case f.Disabled:
		return []bucketRange{{bucket.Buckets, f.DefaultVariant}}
	}
	return []bucketRange{{rolloutShare(f), f.RolloutVariant}, {bucket.Buckets, f.DefaultVariant}}
}

func splitRanges(t *donav1.TargetingRule) (ranges []bucketRange, total uint32) {
	for _, share := range t.Split {
		total += share.Weight
		ranges = append(ranges, bucketRange{total, share.Variant})
	}
	if total == 0 {
		return []bucketRange{{bucket.Buckets, t.Variant}}, 0
	}
	for i, r := range ranges {
		ranges[i].end = (r.end*bucket.Buckets + total - 1) / total
	}
	return ranges, total
}

func moved(a, b []bucketRange) (buckets uint32) {
	for start := uint32(0); len(a) > 0 && len(b) > 0; {
		end := min(a[0].end, b[0].end)
		if a[0].variant != b[0].variant {
			buckets += end - start
		}
		if start = end; a[0].end == end {
			a = a[1:]
		} else {
			b = b[1:]
		}
	}
	return buckets
}
