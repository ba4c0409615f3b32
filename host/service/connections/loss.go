package connections

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A restore can undo a switch. If no copy of the rules survived, the hosts withdraw each primary that
// may be outdated, and give its rule the lowest epoch. Running callers and mTLS ports then keep what
// they know, and new callers get no connection until a port reports the primary or an operator chooses.

const (
	// reconnectTime is how long after a loss a registration may be that of an endpoint that served before.
	reconnectTime = 5 * time.Minute
	// reportTime is how long after a loss a port's report replaces a primary. Without a limit, a
	// compromised replica could take the writes at any later time.
	reportTime = time.Hour

	withdrawnReason = "the store has lost data, and no copy of the rules survived"
)

// Order returns the fields by which the group's callers decide whether to keep a primary that they
// know. They take the epoch 0 for a host that keeps no epochs, and then keep none.
func (g Group) Order() (epoch uint64, lost bool) {
	if g.callers.boundary != "" && !slices.ContainsFunc(g.callers.regions, g.callers.reaches) {
		return 0, false // their snapshot cannot express that no region is allowed
	}
	return max(g.rule.Epoch, 1), g.rule.Lost && !g.rule.Balanced && len(g.callers.assigned(g.rule)) == 0
}

func chosenBefore(record *statev1.Connections, loss time.Time) bool {
	return !loss.IsZero() && record.ChosenMs < loss.UnixMilli()
}

// distrust implements rules.Kind.Distrust.
func (m *Manager) distrust(tx store.Tx, service string, loss time.Time) error {
	c := m.Edit(tx, service)
	record, err := c.load()
	if err != nil || record.Tcp == nil {
		return corruption.Ignore(err)
	}
	// A backup of 0.10.0 opens whole. It may have primaries that an operator could not choose again, and
	// every later switch has a higher epoch, which callers and ports keep.
	if record.Tcp.Epoch == 0 && len(record.Tcp.Primaries) > 0 {
		return nil
	}
	ids, err := m.alternatives(tx, service, record.Tcp)
	if err != nil || len(ids) == 0 || !chosenBefore(record, loss) {
		return corruption.Ignore(err)
	}
	return c.withdraw(record)
}

// alternatives returns the IDs of a service's primaries and endpoints, if there is a choice among them.
func (m *Manager) alternatives(tx store.ReadTx, service string, rule *statev1.TcpRule) ([]string, error) {
	endpoints, err := m.services.Endpoints(tx, service)
	ids := allPrimaries(rule)
	for _, e := range endpoints {
		if !slices.Contains(ids, e.Endpoint.Id) {
			ids = append(ids, e.Endpoint.Id)
		}
	}
	if len(ids) < 2 || rule.Balanced {
		return nil, err
	}
	slices.Sort(ids)
	return ids, err
}

func (c Editor) withdraw(record *statev1.Connections) error {
	rule := record.Tcp
	previous := allPrimaries(rule)
	rule.Primaries, rule.Epoch = nil, 0
	rule.Manual, rule.Lost = true, true
	if err := c.saveRecovered(record); err != nil || len(previous) == 0 {
		return err
	}
	return c.auditRecovered(c.manager.host, nil, previous, withdrawnReason)
}

// recoverPrimaries uses what a registration shows about the primaries. listed says that the store has the endpoint.
func (c Editor) recoverPrimaries(beat *donav1.EndpointHeartbeat, listed bool) error {
	if !listed {
		if err := c.noteStranger(beat); err != nil {
			return err
		}
	}
	if !beat.Mtls {
		return nil
	}
	return c.adoptReported(beat.EndpointId, beat.AppliedPrimaries)
}

// noteStranger runs when a TCP endpoint registers that the store does not list. Soon after a loss, it may
// be the primary that the store has forgotten, or a replica that must not take its place.
func (c Editor) noteStranger(beat *donav1.EndpointHeartbeat) error {
	record, err := c.load()
	if err != nil {
		return err
	}
	rule := record.Tcp
	if rule.Lost || rule.Balanced {
		return nil
	}
	loss, err := rules.LostWithoutCopy(c.tx)
	if err != nil {
		return err
	}
	recent := chosenBefore(record, loss) && c.tx.Now().Sub(loss) < reconnectTime
	primaries := allPrimaries(rule)
	switch {
	case len(primaries) == 0 && (recent || beat.Reconnected):
	case recent && beat.Reconnected && !slices.Contains(primaries, beat.EndpointId):
	default:
		return nil
	}
	return c.withdraw(record)
}

// adoptReported takes the primaries that a port enforces, if they are from a choice that the store has lost.
func (c Editor) adoptReported(endpoint string, reported *donav1.PrimaryAssignment) error {
	if len(reported.GetByRegion()) == 0 || !isPlausible(c.tx, reported.Epoch) {
		return nil
	}
	record, err := c.load()
	if err != nil || record.Tcp == nil {
		return corruption.Ignore(err)
	}
	rule := record.Tcp
	withdrawn := rule.Lost && len(rule.Primaries) == 0
	if reported.Epoch <= rule.Epoch && !withdrawn {
		return nil
	}
	loss, _, err := cluster.LastLoss(c.tx)
	outdated := chosenBefore(record, loss) && c.tx.Now().Sub(loss) < reportTime
	if err != nil {
		return err
	}
	if rule.Balanced || !withdrawn && !outdated {
		return c.NoteEpoch(reported.Epoch)
	}
	previous := allPrimaries(rule)
	rule.Epoch, rule.Primaries = reported.Epoch, map[string]*statev1.PrimaryEndpoint{}
	for region, primary := range reported.ByRegion {
		rule.Primaries[region] = &statev1.PrimaryEndpoint{Id: primary.GetId(), Region: primary.GetRegion()}
	}
	reason := "the store had lost this choice, and endpoint " + endpoint + " reported it"
	return cmp.Or(c.saveRecovered(record), c.auditRecovered(c.manager.host, allPrimaries(rule), previous, reason))
}

// possiblyFormer lists the endpoints that may have served the callers whose primary the hosts had lost.
func (c Editor) possiblyFormer(rule *statev1.TcpRule) (ids []primaryID, err error) {
	endpoints, err := c.manager.services.Endpoints(c.tx, c.service)
	for _, e := range endpoints {
		if !IsPrimary(rule, e.Endpoint) {
			ids = append(ids, endpointID(e.Endpoint))
		}
	}
	return ids, corruption.Ignore(err)
}

// saveRecovered stores an earlier choice. Unlike a new one, it keeps its epoch, and fences nothing.
func (c Editor) saveRecovered(record *statev1.Connections) error {
	record.Service, record.Handover, record.ChosenMs = c.service, nil, 0
	if err := c.listByProbe(record); err != nil {
		return err
	}
	if err := store.Save(c.tx, Key(c.service), record); err != nil {
		return err
	}
	return c.manager.services.Touch(c.tx, c.service)
}

func (c Editor) auditRecovered(actor string, primaries, previous []string, reason string) error {
	return c.manager.audit.Append(c.tx, c.service, audit.Entry{Kind: "primary.set", Actor: actor, Detail: map[string]string{
		"endpoint_id": audit.Value(primaries), "previous": audit.Value(previous), "reason": reason,
	}})
}

// advise implements rules.Kind.Advise.
func (m *Manager) advise(tx store.ReadTx, service string) (string, error) {
	record, err := Load(tx, service)
	if err != nil || record.Tcp == nil {
		return "", corruption.Ignore(err)
	}
	ids, err := m.alternatives(tx, service, record.Tcp)
	switch {
	case err != nil:
		return "", corruption.Ignore(err)
	case record.Tcp.Lost && len(record.Tcp.Primaries) == 0:
		return fmt.Sprintf("the hosts have lost the primary of the TCP service %s: running callers keep theirs, and new ones get no connection "+
			"until you run dona policy set %[1]s --primary ENDPOINT", service), nil
	case len(ids) == 0:
		return "", nil
	}
	return fmt.Sprintf("the TCP service %s has several endpoints (%s), so this data may lack a switch; check its primary with dona status %[1]s",
		service, stored.Abridge(ids)), nil
}
