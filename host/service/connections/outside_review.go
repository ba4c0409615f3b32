package connections

import (
	"context"
	"slices"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// reviewOutside decides whether the outside callers keep a primary that an earlier release gave them
// against the rules in outside.go. They lose one inside a boundary if they have provably never used it.
func (m *Manager) reviewOutside(ctx context.Context, st store.Store, service string) error {
	var pending, used bool
	var now int64
	err := st.View(ctx, func(tx store.ReadTx) error {
		record, err := Load(tx, service)
		pending, now = isUnreviewed(record), tx.Now().UnixMilli()
		if err != nil || !pending {
			return err
		}
		used, err = m.mayHaveUnrecordedCalls(tx, service, record.Tcp)
		return err
	})
	if err != nil || !pending {
		return err
	}
	// The callers were read first, because one that has ended since then has reported its calls.
	calls := &outsideCalls{found: used}
	rows := func(string) residency.Rows { return calls }
	if err := m.audit.Recent(ctx, st, []string{service}, residency.Span{FromMS: 1, ToMS: now}, rows); err != nil {
		return err
	}
	return st.Update(ctx, store.Hard, func(tx store.Tx) error { return m.Edit(tx, service).concludeReview(calls.found) })
}

func isUnreviewed(record *statev1.Connections) bool {
	return record.Tcp != nil && record.Tcp.Outside == statev1.TcpRule_OUTSIDE_UNSPECIFIED
}

// mayHaveUnrecordedCalls reports whether the stored audit log can lack calls from outside.
func (m *Manager) mayHaveUnrecordedCalls(tx store.ReadTx, service string, rule *statev1.TcpRule) (bool, error) {
	if rule.Primaries[anyRegion] != nil { // it had a primary without boundaries, when regions may not have been recorded
		return true, nil
	}
	archived, err := m.audit.Older(tx, service)
	if err != nil || archived != nil {
		return true, err
	}
	table, err := regions.Load(tx)
	if err != nil {
		return true, err
	}
	origins, err := callerledger.ListOrigins(tx, service)
	return slices.ContainsFunc(origins, func(o callerledger.Origin) bool { return o.Place(table).View() == "" }), err
}

// outsideCalls implements [residency.Rows]. It finds any sign of a call from outside every boundary.
type outsideCalls struct{ found bool }

func (o *outsideCalls) Flow(f residency.Flow) { o.found = o.found || f.Boundary == "" }

func (o *outsideCalls) Gap(residency.Gap) { o.found = true }

func (o *outsideCalls) Change(residency.Change) {}

func (c Editor) concludeReview(used bool) error {
	record, err := c.load()
	if err != nil || !isUnreviewed(record) {
		return err
	}
	rule := record.Tcp
	groups, err := c.groups(rule)
	if err != nil {
		return err
	}
	if used || !isInside(groups, rule) {
		rule.Outside = statev1.TcpRule_OUTSIDE_KEPT
		return c.save(record)
	}
	g, _ := outsideGroup(groups)
	previous, _ := g.recorded(rule)
	for _, region := range g.regions {
		delete(rule.Primaries, region)
	}
	rule.Outside = statev1.TcpRule_OUTSIDE_RESTRICTED
	if err := c.save(record); err != nil {
		return err
	}
	return c.manager.audit.Append(c.tx, c.service, audit.Entry{Kind: "primary.set", Actor: c.manager.host, Detail: map[string]string{
		"previous": previous.id, "callers": g.String(), "reason": "it is inside a boundary, and they have never connected to it",
	}})
}
