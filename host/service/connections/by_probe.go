package connections

import (
	"bytes"
	"strconv"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// ByProbeIndex lists the services whose primaries follow their probe. It may list others too.
const ByProbeIndex = "primary-checks"

// listByProbe runs whenever the record is saved, so that it also covers a restored rule.
func (c Editor) listByProbe(record *statev1.Connections) error {
	if !record.Tcp.GetByProbe() {
		return nil
	}
	return c.tx.IndexPut(ByProbeIndex, c.service, 0)
}

// SetByProbe makes the primaries of a TCP service follow the probe with a digest, or none if that is nil.
func (c Editor) SetByProbe(actor string, digest []byte) error {
	record, err := c.load()
	rule := record.GetTcp()
	if err != nil || rule == nil {
		return err
	}
	enabled := digest != nil
	if rule.ByProbe == enabled && bytes.Equal(rule.PrimaryProbe, digest) {
		return nil
	}
	rule.ByProbe, rule.PrimaryProbe = enabled, digest
	if err := c.save(record); err != nil {
		return err
	}
	detail := map[string]string{"changed": "primary_by_probe", "primary_by_probe": strconv.FormatBool(enabled)}
	if err := c.manager.audit.Append(c.tx, c.service, audit.Entry{Kind: "policy.set", Actor: actor, Detail: detail}); err != nil {
		return err
	}
	return c.SettlePrimaries()
}

// An Election is the choice of one primary among the endpoints of one boundary, or of none.
type Election struct {
	Boundary string
	Primary  string // empty = its callers have never had one

	callers callerGroup
}

// Includes reports whether the endpoints in a region take part.
func (e Election) Includes(region string) bool {
	home, found := groupOf(e.callers.all, region)
	return found && home.boundary == e.Boundary && home.reaches(region)
}

// Elections omits the callers who use another boundary's primary, because they follow it. It also
// omits those who have used several, because these may be different databases.
func (m *Manager) Elections(tx store.ReadTx, service string, rule *statev1.TcpRule) (all []Election, _ error) {
	table, err := regions.Load(tx)
	if err != nil {
		return nil, err
	}
	policy, err := m.services.Policy(tx, service)
	if err != nil {
		return nil, err
	}
	for _, g := range callerGroups(table, policy, rule) {
		election := Election{Boundary: g.boundary, callers: g}
		primary, found := g.primary(rule)
		election.Primary = primary.id
		own := found && election.Includes(primary.region)
		if own || len(g.assigned(rule)) == 0 {
			all = append(all, election)
		}
	}
	return all, nil
}
