package connections

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/audit"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Two rules apply to the callers outside every boundary:
//
//   - They get an endpoint inside a boundary only if an operator has chosen it for them.
//   - They have no primary beside a boundary's. Their requests can spill over to the boundary's
//     applications, so one customer's rows would be split between two databases.
//
// No choice of a primary breaks these rules. A change of the regions can, so every snapshot applies them
// too, and the preview of that change then lists the callers that would lose the service.

// isKept reports whether the rules are waived for the assignment of an earlier release.
func isKept(rule *statev1.TcpRule) bool {
	return rule.Outside == statev1.TcpRule_OUTSIDE_KEPT || rule.Outside == statev1.TcpRule_OUTSIDE_UNSPECIFIED
}

// mayEnter reports whether the outside callers may use their primary if it is inside a boundary.
func mayEnter(rule *statev1.TcpRule) bool { return rule.Outside != statev1.TcpRule_OUTSIDE_RESTRICTED }

// outsideGroup returns the callers that no boundary restricts, if there can be any.
func outsideGroup(groups []callerGroup) (callerGroup, bool) {
	last := groups[len(groups)-1]
	return last, last.boundary == ""
}

// foreignBoundary returns the boundary of a region, unless there is none or it is the callers' own.
func (g callerGroup) foreignBoundary(region string) string {
	if home, found := groupOf(g.all, region); found && home.boundary != g.boundary {
		return home.boundary
	}
	return ""
}

// rival returns a boundary that has another primary than the given one, and that primary.
func (g callerGroup) rival(rule *statev1.TcpRule, own primaryID) (boundary string, _ primaryID) {
	for _, other := range g.all {
		if primary, found := other.recorded(rule); found && other.boundary != "" && primary != own {
			return other.boundary, primary
		}
	}
	return "", primaryID{}
}

// withholds reports whether the callers must not use their recorded primary.
func (g callerGroup) withholds(rule *statev1.TcpRule, primary primaryID) bool {
	if g.boundary != "" || isKept(rule) {
		return false
	}
	rival, _ := g.rival(rule, primary)
	return rival != "" || !mayEnter(rule) && g.foreignBoundary(primary.region) != ""
}

// isSplit reports whether the outside callers would use a primary beside a boundary's.
func isSplit(groups []callerGroup, rule *statev1.TcpRule) bool {
	g, exists := outsideGroup(groups)
	primary, found := g.recorded(rule)
	if !exists || !found {
		return false
	}
	rival, _ := g.rival(rule, primary)
	return rival != "" && (mayEnter(rule) || g.foreignBoundary(primary.region) == "")
}

// isInside reports whether the recorded primary of the outside callers is inside a boundary.
func isInside(groups []callerGroup, rule *statev1.TcpRule) bool {
	g, exists := outsideGroup(groups)
	primary, found := g.recorded(rule)
	return exists && found && g.foreignBoundary(primary.region) != ""
}

// endWaiver ends a waiver that is not needed, so that it does not cover a later change of the regions.
// It also ends a grant whose callers have gone.
func endWaiver(groups []callerGroup, rule *statev1.TcpRule) {
	g, exists := outsideGroup(groups)
	unneeded := isKept(rule) && !isSplit(groups, rule) && !isInside(groups, rule)
	if unneeded || !exists || len(g.assigned(rule)) == 0 {
		rule.Outside = statev1.TcpRule_OUTSIDE_RESTRICTED
	}
}

// completeSwitch applies the rules to a switch that has changed rule, and has not saved it yet.
// callerRegion is empty unless the operator has named the callers.
func (c Editor) completeSwitch(actor string, groups []callerGroup, rule *statev1.TcpRule, to primaryID, callerRegion string) error {
	record, err := c.load()
	if err != nil {
		return err
	}
	before := cmp.Or(record.Tcp, &statev1.TcpRule{})
	replaceUnused(groups, before, rule, to)
	g, exists := outsideGroup(groups)
	named := exists && callerRegion != "" && slices.Contains(g.regions, callerRegion)
	grants := named && g.foreignBoundary(to.region) != ""
	if rule.Balanced && !grants {
		return primaryError("cannot be set while %s is balanced; to end that, add --strategy default", c.service)
	}
	if !exists {
		return nil
	}
	previous, _ := g.recorded(before)
	next, _ := g.recorded(rule)
	wasSplit := isSplit(groups, before)
	switch {
	case wasSplit && isKept(before) && isSplit(groups, rule):
		return nil // a failover must work in a state that was kept
	case named:
		rule.Outside = statev1.TcpRule_OUTSIDE_GRANTED
	case !isKept(before) && !g.sameHome(previous, next):
		rule.Outside = statev1.TcpRule_OUTSIDE_RESTRICTED
	}
	// A boundary may switch while a change of the regions keeps the outside callers waiting.
	unaffected := wasSplit && !named && g.foreignBoundary(to.region) != ""
	if !rule.Balanced && !unaffected && isSplit(groups, rule) {
		boundary, rival := g.rival(rule, next)
		return primaryError("would leave %s with %s and boundary %s with %s, so a customer's calls could move between two databases; give each its own boundary first: %s",
			g, next.id, boundary, rival.id, g.boundaryCommand(next.region))
	}
	if !named || previous != next || before.Outside == rule.Outside {
		return nil
	}
	return c.manager.audit.Append(c.tx, c.service, audit.Entry{Kind: "primary.set", Actor: actor, Detail: map[string]string{
		"endpoint_id": to.id, "previous": to.id, "callers": g.String(), "reason": "they may use it also if it is inside a boundary",
	}})
}

// sameHome reports whether two primaries are in one region or boundary.
func (g callerGroup) sameHome(a, b primaryID) bool {
	boundary := g.foreignBoundary(a.region)
	return a.region == b.region || boundary != "" && boundary == g.foreignBoundary(b.region)
}

// boundaryCommand returns what an admin runs to put outside callers in a boundary, if possible with an
// endpoint's region.
func (g callerGroup) boundaryCommand(region string) string {
	if !slices.Contains(g.regions, region) {
		region = g.regions[0]
	}
	return fmt.Sprintf("dona region set %s --boundary %[1]s", region)
}

// grantCommand returns what an operator runs to let outside callers use an endpoint inside a boundary.
func (g callerGroup) grantCommand(service, id string) string {
	return fmt.Sprintf("dona policy set %s --primary %s --primary-for %s", service, id, g.regions[0])
}

// NoPrimary is the primary in the snapshot of a group whose own is withheld. No endpoint can have this
// ID, so callers of every release close their sessions, which they keep while the primary is unknown.
const NoPrimary = "@none"

// IsWithheld reports whether the group has a recorded primary that it must not use.
func (g Group) IsWithheld() bool {
	primary, found := g.callers.recorded(g.rule)
	return found && g.callers.withholds(g.rule, primary)
}

// outsideProblem returns how these rules keep the group from a primary, or "".
func (g Group) outsideProblem(service string, endpoints []*donav1.Endpoint) string {
	callers, rule := g.callers, g.rule
	outside, exists := outsideGroup(callers.all)
	if _, served := callers.primary(rule); served || !exists {
		return ""
	}
	own := slices.IndexFunc(endpoints, func(e *donav1.Endpoint) bool {
		return callers.reaches(e.Region) && callers.foreignBoundary(e.Region) == ""
	})
	if callers.boundary != "" {
		theirs, served := outside.primary(rule)
		if !served || own < 0 || callers.reaches(theirs.region) {
			return ""
		}
		return fmt.Sprintf("%s get no connection, because %s use %s, and a customer's calls could move between two databases; give each its own boundary: %s",
			callers, outside, theirs.id, outside.boundaryCommand(theirs.region))
	}
	boundary, inside := callers.rival(rule, primaryID{})
	if recorded, found := callers.recorded(rule); boundary == "" && found {
		boundary, inside = callers.foreignBoundary(recorded.region), recorded
	}
	if boundary == "" {
		return ""
	}
	var region string
	if own >= 0 {
		region = endpoints[own].Region
	}
	problem := fmt.Sprintf("%s get no connection, because their calls can enter boundary %s, which has the primary %s; for a primary of their own, they require a boundary: %s",
		callers, boundary, inside.id, callers.boundaryCommand(region))
	if second, _ := callers.rival(rule, inside); second != "" {
		return problem + "; or add their region to the boundary whose primary they should use"
	}
	return problem + fmt.Sprintf("; to let them use %s instead, run %s", inside.id, callers.grantCommand(service, inside.id))
}

// KeptWarning describes an assignment of an earlier release that breaks these rules, or returns "".
func (g Group) KeptWarning(service string) string {
	callers := g.callers
	primary, found := callers.recorded(g.rule)
	if !found || callers.boundary != "" || !isKept(g.rule) {
		return ""
	}
	if boundary, rival := callers.rival(g.rule, primary); boundary != "" {
		return fmt.Sprintf("%s use %s and boundary %s uses %s, so a customer's calls can move between two databases; give each its own boundary: %s",
			callers, primary.id, boundary, rival.id, callers.boundaryCommand(primary.region))
	}
	if boundary := callers.foreignBoundary(primary.region); boundary != "" {
		return fmt.Sprintf("%s use %s, which is inside boundary %s; confirm that with %s, or separate them with %s",
			callers, primary.id, boundary, callers.grantCommand(service, primary.id), callers.boundaryCommand(""))
	}
	return ""
}
