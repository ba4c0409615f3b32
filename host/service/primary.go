package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func (c connectionEditor) groups(rule *statev1.TcpRule) ([]callerGroup, error) {
	table, tableErr := regions.Load(c.tx)
	policy, err := c.plane.Policy(c.tx, c.service)
	return callerGroups(table, policy, rule), cmp.Or(tableErr, err)
}

// hasAssignment reports whether the callers of an endpoint in a region have ever had a primary.
func (c connectionEditor) hasAssignment(rule *statev1.TcpRule, region string) (bool, error) {
	groups, err := c.groups(rule)
	g, found := groupOf(groups, region)
	return !found || len(g.assigned(rule)) > 0, corruption.Ignore(err)
}

// settlePrimaries gives a primary to the callers that have never had one, if there is no choice to
// make. It also records the primary of a region that has joined a group, so that its callers do not
// get another one if it moves on.
func (c connectionEditor) settlePrimaries() error {
	record, err := c.load()
	if err != nil || record.Tcp == nil {
		return corruption.Ignore(err)
	}
	rule, before := record.Tcp, proto.CloneOf(record.Tcp)
	groups, groupsErr := c.groups(rule)
	endpoints, err := c.plane.endpointStates(c.tx, c.service)
	if err := cmp.Or(groupsErr, err); err != nil {
		return corruption.Ignore(err) // no snapshot is built either
	}
	for _, g := range groups {
		if current, ok := g.primary(rule); ok {
			g.assign(rule, current)
		}
		if rule.Manual || len(g.assigned(rule)) > 0 {
			continue
		}
		if candidates := g.candidates(rule, endpoints); len(candidates) == 1 {
			if err := c.assign(rule, g, candidates[0], c.plane.host, "it is the first endpoint that they can reach"); err != nil {
				return err
			}
		}
	}
	if proto.Equal(before, rule) {
		return nil
	}
	return c.save(record)
}

// candidates lists the primaries of other callers that a group reaches or, without any, the eligible
// endpoints that it does.
func (g callerGroup) candidates(rule *statev1.TcpRule, endpoints []*endpointItem) (ids []primaryID) {
	for _, stored := range rule.Primaries {
		if g.reaches(stored.Region) && !slices.Contains(ids, idOf(stored)) {
			ids = append(ids, idOf(stored))
		}
	}
	if len(ids) > 0 {
		return ids
	}
	for _, e := range endpoints {
		if e.message.Tcp && live(e.message) && g.reaches(e.message.Endpoint.Region) {
			ids = append(ids, endpointID(e.message.Endpoint))
		}
	}
	return ids
}

// assign changes a group's primary in rule, and audits that.
func (c connectionEditor) assign(rule *statev1.TcpRule, g callerGroup, to primaryID, actor, reason string) error {
	previous := g.assigned(rule)
	g.assign(rule, to)
	if slices.Equal(previous, []primaryID{to}) {
		return nil
	}
	return c.plane.audit.Append(c.tx, c.service, audit.Entry{Kind: "primary.set", Actor: actor, Detail: map[string]string{
		"endpoint_id": to.id, "previous": audit.Value(primaryNames(previous)), "callers": g.String(), "reason": reason,
	}})
}

// placePrimaries runs after a change of the regions.
func (p *Plane) placePrimaries(ctx context.Context, service string) error {
	var tcp bool
	err := p.store.View(ctx, func(tx store.ReadTx) (err error) {
		tcp, err = records.IsTCP(tx, service)
		return err
	})
	if err != nil || !tcp {
		return err
	}
	return p.store.Update(ctx, store.Soft, func(tx store.Tx) error { return p.connections(tx, service).settlePrimaries() })
}

func checkPrimary(req *donav1.SetServicePolicyRequest) error {
	if req.Primary != "" {
		return cmp.Or(refusal.Check("primary", limits.ID(req.Primary)), refusal.Check("primary_for", limits.OptionalName(req.PrimaryFor)))
	}
	if req.PrimaryFor != "" {
		return refusal.Field("primary_for", "requires primary")
	}
	return nil
}

func primaryError(format string, args ...any) error {
	return &refusal.Error{Kind: refusal.Precondition, Field: "primary", Text: fmt.Sprintf(format, args...)}
}

// setPrimary switches the callers in callerRegion's group to an endpoint. Without that region, it
// switches those in the endpoint's own group, and all other callers of the primary that it replaces.
func (c connectionEditor) setPrimary(actor, id, callerRegion string) error {
	record, recordErr := c.load()
	var e statev1.EndpointState
	version, err := stored.Load(c.tx, endpointKey(c.service, id), &e)
	switch err := cmp.Or(recordErr, err); {
	case err != nil:
		return err
	case version == 0:
		return primaryError("is %s, which is not a registered endpoint of %s; dona status %[2]s lists them", limits.Quote(id), c.service)
	case !e.Tcp:
		return primaryError("is %s, which is not registered with --tcp: only a TCP service has a primary", limits.Quote(id))
	case !live(&e):
		return primaryError("is %s, which cannot serve; dona status %s shows why", limits.Quote(id), c.service)
	}
	before := proto.CloneOf(record)
	record.Tcp = cmp.Or(record.Tcp, &statev1.TcpRule{Enabled: true, Manual: true})
	rule, to := record.Tcp, endpointID(e.Endpoint)
	groups, err := c.groups(rule)
	if err != nil {
		return err
	}
	own, found := groupOf(groups, cmp.Or(callerRegion, to.region))
	if callerRegion != "" && !slices.Contains(own.regions, callerRegion) {
		return refusal.Field("primary_for", "is %s, which is not a defined region; dona region list shows them", limits.Quote(callerRegion))
	}
	if !found || !own.reaches(to.region) {
		return primaryError("is %s in region %s, which a boundary or the residency policy keeps these callers from using", limits.Quote(id), limits.Quote(to.region))
	}
	// A primary in another boundary is not replaced, even if these callers once used it.
	replaced := slices.DeleteFunc(own.assigned(rule), func(p primaryID) bool {
		home, _ := groupOf(groups, p.region)
		return callerRegion != "" || home.boundary != own.boundary
	})
	for _, g := range groups {
		current, ok := g.primary(rule)
		follows := ok && slices.Contains(replaced, current) && g.reaches(to.region)
		if g.boundary != own.boundary && !follows {
			continue
		}
		if err := c.assign(rule, g, to, actor, ""); err != nil {
			return err
		}
	}
	if proto.Equal(before, record) {
		return nil
	}
	if err := c.save(record); err != nil {
		return err
	}
	return c.settlePrimaries()
}

// keepPrimary removes every endpoint but the primary from one view of a TCP service.
func (p *Plane) keepPrimary(tx store.ReadTx, s *Snapshot) error {
	policy, err := p.Policy(tx, s.Config.Service)
	if err != nil {
		return err
	}
	listed, rules := s.endpoints, proto.CloneOf(s.Config.Connection)
	s.endpoints, s.Config.Connection = nil, rules
	for _, g := range callerGroups(s.regions, policy, s.connections.Tcp) {
		if g.boundary != s.Boundary() {
			continue
		}
		primary, _ := g.primary(s.connections.Tcp)
		if at, found := findEndpoint(listed, primary.id); found && endpointID(listed[at].message) == primary {
			s.endpoints = listed[at : at+1]
		}
		rules.Primary = primary.id
		s.primary = &donav1.Primary{Boundary: g.boundary, EndpointId: primary.id, Problem: s.primaryProblem(g)}
	}
	s.Config.Endpoints = messages(s.endpoints)
	return nil
}

// primaryProblem returns why the callers of a reduced view get no connection, or "".
func (s *Snapshot) primaryProblem(g callerGroup) string {
	rule := s.connections.Tcp
	assigned := g.assigned(rule)
	reachable := slices.ContainsFunc(s.stored, func(e *item[*donav1.Endpoint]) bool { return g.reaches(e.message.Region) })
	var cause string
	switch {
	case len(s.endpoints) > 0 && s.endpoints[0].message.LbWeight > 0:
		return ""
	case len(assigned) > 1:
		cause = "they have used different primaries (" + abridge(primaryNames(assigned)) + ")"
	case len(assigned) == 1 && g.reaches(assigned[0].region):
		return fmt.Sprintf("%s get no connection while their primary %s is unavailable; restart it with the same ID, or switch with %s", g, assigned[0].id, g.command(s.Config.Service))
	case !reachable:
		return fmt.Sprintf("%s get no connection: there is no endpoint that they may use", g)
	case len(assigned) == 1:
		cause = "a boundary or the residency policy keeps them from their primary " + assigned[0].id
	case rule.Manual:
		cause = "the hosts do not know which endpoint has served them"
	default:
		cause = "they have no primary yet"
	}
	return fmt.Sprintf("%s get no connection, because %s; choose one with %s", g, cause, g.command(s.Config.Service))
}
