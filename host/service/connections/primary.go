package connections

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func (c Editor) groups(rule *statev1.TcpRule) ([]callerGroup, error) {
	table, tableErr := regions.Load(c.tx)
	policy, err := c.manager.services.Policy(c.tx, c.service)
	return callerGroups(table, policy, rule), cmp.Or(tableErr, err)
}

// hasAssignment reports whether the callers of an endpoint in a region have ever had a primary.
func (c Editor) hasAssignment(rule *statev1.TcpRule, region string) (bool, error) {
	groups, err := c.groups(rule)
	g, found := groupOf(groups, region)
	return !found || len(g.assigned(rule)) > 0, corruption.Ignore(err)
}

// SettlePrimaries gives a primary to the callers that have never had one, if there is no choice to
// make. It also records the primary of a region that has joined a group, so that its callers do not
// get another one if it moves on.
func (c Editor) SettlePrimaries() error {
	record, err := c.load()
	if err != nil || record.Tcp == nil {
		return corruption.Ignore(err)
	}
	rule, before := record.Tcp, proto.CloneOf(record.Tcp)
	groups, groupsErr := c.groups(rule)
	endpoints, err := c.manager.services.Endpoints(c.tx, c.service)
	if err := cmp.Or(groupsErr, err); err != nil {
		return corruption.Ignore(err) // no snapshot is built either
	}
	endWaiver(groups, rule)
	for _, g := range groups {
		if current, ok := g.recorded(rule); ok {
			g.assign(rule, current)
		}
		chosenOtherwise := rule.Manual || rule.Balanced || rule.ByProbe
		if chosenOtherwise || len(g.assigned(rule)) > 0 {
			continue
		}
		if candidates := g.candidates(rule, endpoints); len(candidates) == 1 && !g.wouldSplit(rule, candidates[0]) {
			if err := c.assign(rule, g, candidates[0], c.manager.host, "it is the first endpoint that they can reach"); err != nil {
				return err
			}
		}
	}
	if proto.Equal(before, rule) {
		return nil
	}
	return c.save(record)
}

// wouldSplit reports whether giving a group a primary would make the outside callers and a boundary use
// different ones.
func (g callerGroup) wouldSplit(rule *statev1.TcpRule, to primaryID) bool {
	next := proto.CloneOf(rule)
	g.assign(next, to)
	return isSplit(g.all, next) && !isSplit(g.all, rule)
}

// candidates lists the primaries of other callers that a group may get without an operator or, without
// any, the eligible endpoints that it may.
func (g callerGroup) candidates(rule *statev1.TcpRule, endpoints []*statev1.EndpointState) (ids []primaryID) {
	near := func(region string) bool { return g.reaches(region) && g.foreignBoundary(region) == "" }
	for _, stored := range rule.Primaries {
		if near(stored.Region) && !slices.Contains(ids, idOf(stored)) {
			ids = append(ids, idOf(stored))
		}
	}
	if len(ids) > 0 {
		return ids
	}
	for _, e := range endpoints {
		writable := e.Tcp && !e.Replica
		if writable && stored.Live(e) && near(e.Endpoint.Region) {
			ids = append(ids, endpointID(e.Endpoint))
		}
	}
	return ids
}

// assign changes a group's primary in rule, and audits that.
func (c Editor) assign(rule *statev1.TcpRule, g callerGroup, to primaryID, actor, reason string) error {
	previous := g.assigned(rule)
	g.assign(rule, to)
	if slices.Equal(previous, []primaryID{to}) {
		return nil
	}
	return c.manager.audit.Append(c.tx, c.service, audit.Entry{Kind: "primary.set", Actor: actor, Detail: map[string]string{
		"endpoint_id": to.id, "previous": audit.Value(primaryNames(previous)), "callers": g.String(), "reason": reason,
	}})
}

// PlacePrimaries runs after a change of the regions, and when a host starts while there are any.
func (m *Manager) PlacePrimaries(ctx context.Context, st store.Store, service string) error {
	var tcp bool
	err := st.View(ctx, func(tx store.ReadTx) (err error) {
		tcp, err = records.IsTCP(tx, service)
		return err
	})
	if err != nil || !tcp {
		return err
	}
	if err := st.Update(ctx, store.Soft, func(tx store.Tx) error { return m.Edit(tx, service).SettlePrimaries() }); err != nil {
		return err
	}
	return m.reviewOutside(ctx, st, service)
}
