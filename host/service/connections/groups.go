package connections

import (
	"cmp"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/host/residency/regions"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A TCP service's primaries are stored by the callers' region and not by boundary, because boundaries,
// exceptions and policies change. If a change gives one snapshot to callers that have used different
// primaries, or puts their primary out of reach, they get none until an operator chooses.

// anyRegion is the key of the primary for the regions that have no entry.
const anyRegion = ""

// primaryID identifies a primary. With another region, the same ID is another endpoint.
type primaryID struct{ id, region string }

func idOf(stored *statev1.PrimaryEndpoint) primaryID {
	return primaryID{stored.GetId(), stored.GetRegion()}
}

func endpointID(e *donav1.Endpoint) primaryID { return primaryID{e.Id, e.Region} }

// A callerGroup is the callers that get one view of a snapshot.
type callerGroup struct {
	boundary string   // empty = no boundary restricts them
	regions  []string // of the callers
	allowed  []string // by the residency policy; empty = any

	all []callerGroup // the service's groups, including this one
}

// callerGroups returns each boundary's group, and then that of the other callers if there can be any.
func callerGroups(table *regions.Table, policy *donav1.ServicePolicy, rule *statev1.TcpRule) []callerGroup {
	groups := splitCallers(table, policy, rule)
	for i := range groups {
		groups[i].all = groups
	}
	return groups
}

func splitCallers(table *regions.Table, policy *donav1.ServicePolicy, rule *statev1.TcpRule) (groups []callerGroup) {
	rest := callerGroup{allowed: policy.GetResidency().GetAllowedRegions()}
	bounded := len(table.Boundaries()) > 0 && !policy.GetCrossBoundary()
	for _, r := range table.All() {
		if !bounded || r.Boundary == "" {
			rest.regions = append(rest.regions, r.Name)
		}
	}
	if !bounded { // callers may declare any region, or none
		rest.regions = slices.AppendSeq(append(rest.regions, anyRegion), maps.Keys(rule.GetPrimaries()))
		return []callerGroup{rest}
	}
	for _, boundary := range table.Boundaries() {
		groups = append(groups, callerGroup{boundary: boundary, regions: table.Members(boundary), allowed: rest.allowed})
	}
	if len(rest.regions) > 0 {
		groups = append(groups, rest)
	}
	return groups
}

// groupOf returns the group of the callers in a region.
func groupOf(groups []callerGroup, region string) (callerGroup, bool) {
	for _, g := range groups {
		if slices.Contains(g.regions, region) {
			return g, true
		}
	}
	return outsideGroup(groups)
}

// reaches reports whether the callers may use an endpoint in a region.
func (g callerGroup) reaches(region string) bool {
	inside := g.boundary == "" || slices.Contains(g.regions, region)
	return inside && (len(g.allowed) == 0 || slices.Contains(g.allowed, region))
}

// assigned returns the primaries that the callers have been given, sorted.
func (g callerGroup) assigned(rule *statev1.TcpRule) (ids []primaryID) {
	for _, region := range g.regions {
		if stored := cmp.Or(rule.Primaries[region], rule.Primaries[anyRegion]); stored != nil {
			ids = append(ids, idOf(stored))
		}
	}
	slices.SortFunc(ids, func(a, b primaryID) int { return cmp.Or(cmp.Compare(a.id, b.id), cmp.Compare(a.region, b.region)) })
	return slices.Compact(ids)
}

// primary returns the endpoint that the callers use, if they have one.
func (g callerGroup) primary(rule *statev1.TcpRule) (primaryID, bool) {
	primary, found := g.recorded(rule)
	if !found || g.withholds(rule, primary) {
		return primaryID{}, false
	}
	return primary, true
}

// recorded is primary without the rules for callers outside every boundary.
func (g callerGroup) recorded(rule *statev1.TcpRule) (primaryID, bool) {
	ids := g.assigned(rule)
	if len(ids) != 1 || !g.reaches(ids[0].region) {
		return primaryID{}, false
	}
	return ids[0], true
}

func (g callerGroup) assign(rule *statev1.TcpRule, to primaryID) {
	if rule.Primaries == nil {
		rule.Primaries = map[string]*statev1.PrimaryEndpoint{}
	}
	for _, region := range g.regions {
		rule.Primaries[region] = &statev1.PrimaryEndpoint{Id: to.id, Region: to.region}
	}
}

// replaceUnused completes a switch from before to rule. The entries that no group uses, such as that of
// undefined regions, would otherwise bring back a replaced primary when the regions change.
func replaceUnused(groups []callerGroup, before, rule *statev1.TcpRule, to primaryID) {
	isUsed := func(rule *statev1.TcpRule, id primaryID) bool {
		return slices.ContainsFunc(groups, func(g callerGroup) bool {
			return g.reaches(id.region) && slices.Contains(g.assigned(rule), id)
		})
	}
	for _, entry := range rule.Primaries {
		if id := idOf(entry); isUsed(before, id) && !isUsed(rule, id) {
			entry.Id, entry.Region = to.id, to.region
		}
	}
}

// String names the callers, as the subject of a sentence.
func (g callerGroup) String() string {
	switch {
	case g.boundary != "":
		return "callers in boundary " + g.boundary
	case slices.Contains(g.regions, anyRegion):
		return "callers"
	}
	return "callers outside every boundary"
}

// command returns what an operator runs to give the callers a primary.
func (g callerGroup) command(service string) string {
	command := "dona policy set " + service + " --primary ENDPOINT"
	if g.boundary == "" && !slices.Contains(g.regions, anyRegion) {
		command += " --primary-for " + g.regions[0]
	}
	return command
}

func primaryNames(ids []primaryID) (all []string) {
	for _, p := range ids {
		all = append(all, p.id)
	}
	return all
}
