package reports

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/person"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// serviceItems are the valid items of one report about one service. They are validated
// before the report reaches the store's write queue.
type serviceItems struct {
	service string
	stats
	open      []*donav1.OpenCalls
	applied   []*donav1.AppliedConfig
	decisions []*donav1.AuditEvent
	problems  *donav1.RoutingProblems
	rehearsal *donav1.RehearsalReport

	total     uint32 // items, including invalid ones
	invalid   uint32
	offTime   uint32 // invalid because of their timestamp
	audited   uint32 // valid decisions and exposures
	auditLost bool   // a decision or exposure is among offTime

	// Statistics leave out the calls of offTime, but flows do not.
	late, lateAbandoned []*donav1.CallOutcome
	invalidCalls        uint64
	summed              []flowItem // see flows
}

// decision identifies a group of equal residency decisions.
type decision struct {
	verdict, regions, endpoint, region, rule string
	version                                  uint64
}

func compareDecisions(a, b decision) int {
	return cmp.Or(cmp.Compare(a.verdict, b.verdict), cmp.Compare(a.regions, b.regions), cmp.Compare(a.endpoint, b.endpoint),
		cmp.Compare(a.region, b.region), cmp.Compare(a.rule, b.rule), cmp.Compare(a.version, b.version))
}

// splitBatch returns the items of a batch by service, in order of appearance.
func splitBatch(b *donav1.StatsBatch, wall time.Time) (all []*serviceItems) {
	byService := map[string]*serviceItems{}
	var s *serviceItems
	earliest, latest := wall.Add(-limits.ReportBehind).UnixMilli(), wall.Add(limits.ReportAhead).UnixMilli()
	selectService := func(service string) {
		if s == nil || s.service != service {
			if s = byService[service]; s == nil {
				s = &serviceItems{service: service}
				byService[service], all = s, append(all, s)
			}
		}
	}
	// accept points s at the item's service and reports whether to keep the item.
	accept := func(service string, unixMS int64, valid, audited bool) bool {
		selectService(service)
		s.total++
		if unixMS < earliest || unixMS > latest {
			s.offTime++
			s.auditLost, valid = s.auditLost || audited && valid, false
		}
		if !valid {
			s.invalid++
		} else if audited {
			s.audited++
		}
		return valid
	}
	for i, c := range b.Calls {
		switch valid := validCall(c); {
		case accept(c.GetService(), c.GetUnixMs(), valid, false):
			s.calls = appendItem(s.calls, b.Calls, i)
		case valid:
			s.late = append(s.late, c)
		default:
			s.invalidCalls += uint64(max(c.GetCount(), 1))
		}
	}
	for _, c := range b.Abandoned {
		switch valid := validCall(c); {
		case accept(c.GetService(), c.GetUnixMs(), valid, false):
			s.abandoned = append(s.abandoned, c)
		case valid:
			s.lateAbandoned = append(s.lateAbandoned, c)
		default:
			s.invalidCalls += uint64(max(c.GetCount(), 1))
		}
	}
	for _, c := range b.Open {
		if accept(c.GetService(), latest, validOpen(c), false) {
			s.open = append(s.open, c)
		} else {
			s.invalidCalls += uint64(c.GetCount())
		}
	}
	for _, a := range b.Applied {
		if accept(a.GetService(), latest, limits.Text(a.GetRejectedReason(), limits.RejectedLen) == nil, false) {
			s.applied = append(s.applied, a)
		}
	}
	for i, e := range b.Exposures {
		if accept(e.GetService(), e.GetUnixMs(), validExposure(e), true) {
			s.exposures = appendItem(s.exposures, b.Exposures, i)
		}
	}
	for _, u := range b.FlagUses { // never counted as dropped
		if limits.Service(u.GetService()) == nil && limits.Name(strings.TrimPrefix(u.GetFlag(), flagrule.SegmentPrefix)) == nil {
			selectService(u.Service)
			s.uses = append(s.uses, u)
		}
	}
	for _, p := range b.RoutingProblems { // likewise
		if longestSilentList(p) <= lastresort.MaxEndpoints {
			selectService(p.GetService())
			s.problems = p
		}
	}
	for _, r := range b.Rehearsals { // likewise
		if max(len(r.GetPages()), len(r.GetOpinions())) <= maxRehearsalItems {
			selectService(r.GetService())
			s.rehearsal = r
		}
	}
	for i, e := range b.Audits {
		if accept(e.GetService(), e.GetUnixMs(), validDecision(e), true) {
			s.decisions = appendItem(s.decisions, b.Audits, i)
		}
	}
	return all
}

// appendItem appends all[i]. While kept is a prefix of all, it shares its memory.
func appendItem[T any](kept, all []*T, i int) []*T {
	if len(kept) == i {
		return all[: i+1 : i+1]
	}
	return append(kept, all[i])
}

// entryGroups counts the decisions that get audit entries of their own: all of them, or
// only the violations.
func (s *serviceItems) entryGroups(all bool) (groups map[decision]uint64) {
	for _, e := range s.decisions {
		if all || violation(e) {
			increment(&groups, decisionOf(e), uint64(max(e.Count, 1)))
		}
	}
	return groups
}

// violation reports whether a call was allowed into a region outside the allowed ones.
func violation(e *donav1.AuditEvent) bool {
	return e.Decision == donav1.AuditEvent_DECISION_ALLOW && len(e.AllowedRegions) > 0 && !slices.Contains(e.AllowedRegions, e.EndpointRegion)
}

func increment[K comparable](counts *map[K]uint64, key K, n uint64) {
	if *counts == nil {
		*counts = map[K]uint64{}
	}
	(*counts)[key] += n
}

func decisionOf(e *donav1.AuditEvent) decision {
	regions := e.AllowedRegions
	if !slices.IsSorted(regions) {
		regions = slices.Sorted(slices.Values(regions))
	}
	d := decision{verdict: "deny", regions: audit.Value(regions), endpoint: e.EndpointId, region: e.EndpointRegion, rule: e.RuleId, version: e.ConfigVersion}
	if e.Decision == donav1.AuditEvent_DECISION_ALLOW {
		d.verdict = "allow"
	}
	return d
}

// maxRehearsalItems limits each list of a RehearsalReport.
const maxRehearsalItems = 64

// maxRouteLen is the limit of CallOutcome.route, in bytes.
const maxRouteLen = 256

func validCall(c *donav1.CallOutcome) bool {
	return c != nil && (c.EndpointId == "" || limits.ID(c.EndpointId) == nil) &&
		(c.CallerService == "" || person.CheckOr(c.CallerService, limits.Service) == nil) &&
		limits.Text(c.Code, limits.CodeLen) == nil && limits.Text(c.Route, maxRouteLen) == nil &&
		limits.Text(c.Sample.GetRoute(), classify.MaxRouteLen) == nil && c.Sample.GetBasisPoints() <= comparison.FullShare &&
		c.LatencyUs <= limits.LatencyUs && uint64(c.Count) <= limits.CountPerItem && validLatencies(c)
}

func validOpen(c *donav1.OpenCalls) bool {
	if c == nil || uint64(c.Count) > limits.CountPerItem {
		return false
	}
	validEndpoint := c.EndpointId == "" || limits.ID(c.EndpointId) == nil
	validCaller := c.CallerService == "" || person.CheckOr(c.CallerService, limits.Service) == nil
	return validEndpoint && validCaller && limits.OptionalName(c.Variant) == nil
}

func validLatencies(c *donav1.CallOutcome) bool {
	const maxLatencies = 512
	if n := len(c.LatenciesUs); n != len(c.LatencyCounts) || n > maxLatencies {
		return false
	}
	var total uint64
	for _, n := range c.LatencyCounts {
		total += uint64(n)
	}
	return len(c.LatenciesUs) == 0 || total == uint64(max(c.Count, 1)) && slices.Max(c.LatenciesUs) <= limits.LatencyUs
}

func validExposure(e *donav1.Exposure) bool {
	return e != nil && limits.Name(e.Flag) == nil && limits.OptionalName(e.Variant) == nil &&
		reasonWords[e.Reason] != "" && len(e.UnitDigest) <= limits.UnitDigestLen && uint64(e.Count) <= limits.CountPerItem
}

func validDecision(e *donav1.AuditEvent) bool {
	if e == nil || len(e.AllowedRegions) > limits.RegionsPerRule {
		return false
	}
	for i, region := range e.AllowedRegions { // CheckRegions would format a field name for each
		if limits.Name(region) != nil || slices.Contains(e.AllowedRegions[:i], region) {
			return false
		}
	}
	return (e.Decision == donav1.AuditEvent_DECISION_ALLOW || e.Decision == donav1.AuditEvent_DECISION_DENY) &&
		(e.EndpointId == "" || limits.ID(e.EndpointId) == nil) &&
		limits.OptionalName(e.EndpointRegion) == nil &&
		(e.RuleId == "" || limits.ID(e.RuleId) == nil) &&
		limits.Text(e.RequestId, limits.RequestIDLen) == nil && uint64(e.Count) <= limits.CountPerItem
}

func longestSilentList(p *donav1.RoutingProblems) int {
	return max(len(p.GetClosedEndpoints()), len(p.GetUnreachableEndpoints()), len(p.GetReachableEndpoints()))
}
