package connections

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// IsPrimary reports whether an endpoint is the primary of any callers.
func IsPrimary(rule *statev1.TcpRule, e *donav1.Endpoint) bool {
	for _, stored := range rule.GetPrimaries() {
		if idOf(stored) == endpointID(e) {
			return true
		}
	}
	return false
}

// GroupIn returns the callers in a boundary, or outside all if it is empty. found is false if there can be none.
func GroupIn(table *regions.Table, policy *donav1.ServicePolicy, rule *statev1.TcpRule, boundary string) (_ Group, found bool) {
	for _, g := range callerGroups(table, policy, rule) {
		if g.boundary == boundary {
			return Group{g, rule}, true
		}
	}
	return Group{}, false
}

// A Group is the callers that get one view of a TCP service.
type Group struct {
	callers callerGroup
	rule    *statev1.TcpRule
}

// Primary returns the ID and region of the group's primary. Both are empty if it has none.
func (g Group) Primary() (id, region string) {
	primary, _ := g.callers.primary(g.rule)
	return primary.id, primary.region
}

// Problem explains why the group has no primary, given the service's registered endpoints.
func (g Group) Problem(service string, endpoints []*donav1.Endpoint) string {
	if problem := g.outsideProblem(service, endpoints); problem != "" {
		return problem
	}
	callers := g.callers
	assigned, command := callers.assigned(g.rule), callers.command(service)
	reachable := slices.ContainsFunc(endpoints, func(e *donav1.Endpoint) bool { return callers.reaches(e.Region) })
	var cause string
	switch {
	case len(assigned) > 1:
		cause = "they have used different primaries (" + stored.Abridge(primaryNames(assigned)) + ")"
	case !reachable:
		return fmt.Sprintf("%s get no connection: there is no endpoint that they may use", callers)
	case len(assigned) == 1:
		cause = "a boundary or the residency policy keeps them from their primary " + assigned[0].id
	case g.rule.Manual:
		cause = "the hosts do not know which endpoint has served them"
	default:
		cause = "they have no primary yet"
	}
	return fmt.Sprintf("%s get no connection, because %s; choose one with %s", callers, cause, command)
}

// LacksMTLSWarning explains why some endpoints get no traffic.
func LacksMTLSWarning(service string, ids []string) string {
	return fmt.Sprintf("%s forbids plaintext, so endpoints without mTLS get no traffic, not even after a rollback: %s; restart them with --mtls, or have an admin run dona policy set %[1]s --plaintext=true",
		service, stored.Abridge(ids))
}

// Warning returns why the connection rules keep all traffic from an endpoint that has just
// registered, or "".
func Warning(tx store.ReadTx, beat *donav1.EndpointHeartbeat) (string, error) {
	record, err := Load(tx, beat.Service)
	serving := !beat.Draining && !beat.Failed
	switch {
	case err != nil, beat.Worker:
	case ForbidsPlaintext(record) && !beat.Mtls:
		return LacksMTLSWarning(beat.Service, []string{beat.EndpointId}), nil
	case record.Tcp != nil && serving:
		return roleWarning(record.Tcp, beat), nil
	}
	return "", err
}

// roleWarning is empty for an endpoint that gets connections, and for a replica that waits as intended.
func roleWarning(rule *statev1.TcpRule, beat *donav1.EndpointHeartbeat) string {
	id, service := beat.EndpointId, beat.Service
	switch {
	case IsBalancedOver(rule, beat.Replica), rule.ByProbe:
		return ""
	case rule.Balanced:
		return OtherKindWarning(service, rule, []string{id})
	case IsPrimary(rule, &donav1.Endpoint{Id: id, Region: beat.Region}):
		return ""
	case !beat.Replica:
		return fmt.Sprintf("endpoint %s gets no connections, because it is not the primary of the TCP service %s; to make it that, run dona policy set %[2]s --primary %[1]s", id, service)
	case len(rule.Primaries) == 0:
		return fmt.Sprintf("endpoint %s is a replica, and the TCP service %s has no primary yet; start an endpoint without --replica or, to use only replicas, have an admin run dona policy set %[2]s --strategy least-connections", id, service)
	}
	return ""
}
