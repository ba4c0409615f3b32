package service

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Each boundary has its own view of a service's snapshot. A view is a complete snapshot whose
// residency policy is the boundary, so clients of every release enforce it. Failover and the last
// resort are worked out within the view, from the endpoints that are left. The callers that cannot
// be placed have a view too, with the flags and no endpoint.

// addViews derives the views of a snapshot that is not finished yet.
func (p *Plane) addViews(tx store.ReadTx, s *Snapshot) error {
	boundaries := s.regions.Boundaries()
	if len(boundaries) == 0 {
		return nil
	}
	if exists, err := p.Exists(tx, s.Config.Service); err != nil || !exists {
		return err
	}
	policy, err := p.Policy(tx, s.Config.Service)
	if err != nil {
		return err
	}
	if policy.CrossBoundary {
		s.Config.Boundaries = &donav1.Boundaries{Exempt: true}
		return nil
	}
	views := make(map[string]*Snapshot, len(boundaries)+1)
	views[regions.UnplacedView] = s.unplaced()
	for _, boundary := range boundaries {
		views[boundary] = s.inside(boundary)
		if err := p.finish(tx, views[boundary]); err != nil {
			return err
		}
	}
	s.views = views
	s.Config.Boundaries = s.regions.ForSnapshot("")
	return nil
}

// inside returns an unsealed copy of a snapshot for the callers in a boundary.
func (s *Snapshot) inside(boundary string) *Snapshot {
	policy, members := s.Config.Residency, s.regions.Members(boundary)
	allowed := slices.DeleteFunc(slices.Clone(members), func(region string) bool {
		return len(policy.GetAllowedRegions()) > 0 && !slices.Contains(policy.AllowedRegions, region)
	})
	var endpoints []*item[*donav1.Endpoint]
	for _, e := range s.endpoints {
		if slices.Contains(allowed, e.message.Region) {
			endpoints = append(endpoints, e)
		}
	}
	view := s.withEndpoints(endpoints)
	view.closed = len(allowed) == 0
	if view.closed { // an empty list would allow every region
		allowed = members
	}
	rule := "boundary:" + boundary
	view.Config.Residency = &donav1.ResidencyPolicy{AllowedRegions: allowed, RuleId: cmp.Or(policy.GetRuleId(), rule[:min(len(rule), limits.NameLen)])}
	view.Config.Boundaries = s.regions.ForSnapshot(boundary)
	return view
}

// unplaced returns the sealed view for the callers that cannot be placed. Its policy makes every
// client deny their calls, rather than treat the service as unavailable.
func (s *Snapshot) unplaced() *Snapshot {
	view := s.withEndpoints(nil)
	view.Config.Residency = &donav1.ResidencyPolicy{AllowedRegions: []string{"none"}, RuleId: "caller:unplaced"}
	view.Config.Boundaries = s.regions.ForSnapshot(regions.UnplacedView)
	view.seal()
	return view
}

// ForCaller returns the snapshot for a caller that declares a region and connects from an address.
// Either may be unknown.
func (s *Snapshot) ForCaller(region string, ip netip.Addr) *Snapshot {
	return cmp.Or(s.views[s.regions.Caller(region, ip).View()], s)
}

// ForRegion returns the snapshot by which to explain the decisions of a caller that declares a
// region. Without one, no boundary applies.
func (s *Snapshot) ForRegion(region string) *Snapshot {
	if region == "" {
		return s
	}
	return s.ForCaller(region, netip.Addr{})
}

// Boundary returns the boundary that a view is restricted to, or "".
func (s *Snapshot) Boundary() string {
	if s.Config.Boundaries.GetUnplaced() {
		return ""
	}
	return s.Config.Boundaries.GetCaller()
}

// CallerView returns the [snapshot.Watcher.View] that gives a watcher [Snapshot.ForCaller].
func CallerView(region string, ip netip.Addr) func(*snapshot.Built) string {
	return func(b *snapshot.Built) string { return b.Carry.(*Snapshot).regions.Caller(region, ip).View() }
}

// regionWarnings describes the endpoints that are excluded or whose region is not defined, and the
// boundaries that have to use another variant.
func (s *Snapshot) regionWarnings() (warnings []string) {
	if !s.regions.Defined() {
		return nil
	}
	undefined := map[string][]string{}
	for _, e := range s.stored {
		switch {
		case e.misplaced && len(warnings) < maxListedProblems:
			warnings = append(warnings, s.regions.Exclusion(e.message))
		case !e.misplaced && s.regions.Get(e.message.Region) == nil:
			undefined[e.message.Region] = append(undefined[e.message.Region], e.id)
		}
	}
	names := slices.Sorted(maps.Keys(undefined))
	for _, region := range names[:min(len(names), maxListedProblems)] {
		warnings = append(warnings, undefinedRegion(region, undefined[region]))
	}
	for _, boundary := range slices.Sorted(maps.Keys(s.views)) {
		view := s.views[boundary]
		hasEndpoints := len(view.endpoints)+len(view.Config.LastResort.GetEndpoints()) > 0
		if hasEndpoints && view.degraded != "" && view.degraded != s.degraded {
			warnings = append(warnings, fmt.Sprintf("inside boundary %s, %s", boundary, view.degraded))
		}
	}
	return warnings
}

func undefinedRegion(region string, ids []string) string {
	subject := "endpoint " + ids[0] + " declares"
	if len(ids) > 1 {
		subject = fmt.Sprintf("%d endpoints, including %s, declare", len(ids), ids[0])
	}
	if region == "" {
		return subject + " no region, and cannot serve callers inside a boundary: set --region"
	}
	return fmt.Sprintf("%s region %s, which is not defined: correct the name, or run dona region set %[2]s", subject, region)
}

// noteRule records in a policy's record that its residency or its exception is changing, so that
// reports of calls by the earlier rule can be recognized.
func (p *Plane) noteRule(tx store.Tx, actor, service string, record *statev1.Policy, crossBoundary bool) (err error) {
	record.RuleMs = tx.Now().UnixMilli()
	record.RuleAfterVersion, err = snapshotVersion(tx, service)
	if err != nil || record.Policy.CrossBoundary == crossBoundary {
		return err
	}
	record.ExceptionMs = record.RuleMs
	return p.noteException(tx, actor, service, crossBoundary)
}

// endException records that the exception of a deleted service has ended, if it had one.
func (p *Plane) endException(tx store.Tx, service string) error {
	policy, err := p.Policy(tx, service)
	if !policy.GetCrossBoundary() {
		return corruption.Ignore(err)
	}
	return p.noteException(tx, p.host, service, false)
}

func (p *Plane) noteException(tx store.Tx, actor, service string, granted bool) error {
	if err := regions.ListException(tx, service, granted); err != nil {
		return err
	}
	detail := map[string]string{"service": service, "granted": strconv.FormatBool(granted)}
	return p.audit.Append(tx, audit.HostChain, audit.Entry{Kind: residency.KindException, Actor: actor, Detail: detail})
}

// snapshotVersion returns a version that is at least that of the service's current snapshot, and
// lower than that of any later one. It is not valid after the transaction has changed the service.
func snapshotVersion(tx store.ReadTx, service string) (uint64, error) {
	records, err := tx.GetMany(headKey(service), regions.Key)
	if err != nil {
		return 0, err
	}
	return max(records[0].Version, records[1].Version), nil
}
