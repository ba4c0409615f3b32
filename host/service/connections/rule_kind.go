package connections

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The rules in a service's connection record.
const (
	plaintextRuleName = "plaintext"
	tcpRuleName       = "tcp"
)

// Rules lets the hosts keep a copy of each service's plaintext setting and primaries.
func (m *Manager) Rules() rules.Kind {
	return rules.Kind{
		Key: Key("*"), Subjects: m.services.List, Read: readConnections, Restore: m.restore, Describe: describeConnections,
		Rank: epochOf, Distrust: m.distrust, Advise: m.advise,
	}
}

// epochOf orders the choices of a primary as callers and ports do.
func epochOf(rule *rules.Rule) uint64 {
	var record statev1.Connections
	_ = putRule(&record, rule) // a corrupt value reads as an empty rule
	return record.Tcp.GetEpoch()
}

// readConnections gives the rules no time. What a registration decides in a store that has lost
// data is therefore never later than the copy's rule.
func readConnections(record store.Record) (found []*rules.Rule, err error) {
	var state statev1.Connections
	if err := stored.Parse("connections", record.Value, &state); err != nil {
		return nil, err
	}
	encoding := proto.MarshalOptions{Deterministic: true}
	plaintext, plaintextErr := encoding.Marshal(state.Plaintext)
	tcp, err := encoding.Marshal(state.Tcp)
	found = []*rules.Rule{{Name: plaintextRuleName, Value: plaintext}, {Name: tcpRuleName, Value: tcp}}
	return slices.DeleteFunc(found, func(r *rules.Rule) bool { return len(r.Value) == 0 }), cmp.Or(plaintextErr, err)
}

// putRule replaces one rule of a record with its encoded value.
func putRule(record *statev1.Connections, rule *rules.Rule) error {
	switch removed := len(rule.Value) == 0; {
	case rule.Name == plaintextRuleName && removed:
		record.Plaintext = nil
	case rule.Name == plaintextRuleName:
		record.Plaintext = &statev1.PlaintextRule{}
		return proto.Unmarshal(rule.Value, record.Plaintext)
	case rule.Name == tcpRuleName && removed:
		record.Tcp = nil
	case rule.Name == tcpRuleName:
		record.Tcp = &statev1.TcpRule{}
		return proto.Unmarshal(rule.Value, record.Tcp)
	}
	return nil
}

func (m *Manager) restore(tx store.Tx, actor, service string, lost []*rules.Rule) error {
	c := m.Edit(tx, service)
	record, err := c.loadOrReplace()
	if err != nil {
		return err
	}
	before := proto.CloneOf(record)
	for _, rule := range lost {
		if err := putRule(record, rule); err != nil {
			return err
		}
	}
	sameTCP := proto.Equal(before.Tcp, record.Tcp)
	if !sameTCP {
		if err := c.saveRecovered(record); err != nil {
			return err
		}
	}
	if !proto.Equal(before.Plaintext, record.Plaintext) {
		err = c.putPlaintext(record, record.Plaintext, actor, rules.RestoreReason)
	}
	if err != nil || sameTCP {
		return err
	}
	return c.auditRecovered(actor, allPrimaries(record.Tcp), allPrimaries(before.Tcp), rules.RestoreReason)
}

// allPrimaries returns their IDs, sorted.
func allPrimaries(rule *statev1.TcpRule) (ids []string) {
	for stored := range maps.Values(rule.GetPrimaries()) {
		ids = append(ids, stored.Id)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

func describeConnections(service string, rule *rules.Rule) string {
	var record statev1.Connections
	_ = putRule(&record, rule) // a corrupt value reads as an empty rule
	switch {
	case ForbidsPlaintext(&record):
		return service + " forbids plaintext"
	case ClosesPorts(&record):
		return "the mTLS ports of " + service + " refuse plaintext"
	case rule.Name == plaintextRuleName:
		return service + " does not forbid plaintext"
	case len(record.Tcp.GetPrimaries()) == 0:
		return service + " has no primary"
	case record.Tcp.ByProbe:
		return "the primary of " + service + " follows its probe, and is " + stored.Abridge(allPrimaries(record.Tcp))
	}
	return "the primary of " + service + " is " + stored.Abridge(allPrimaries(record.Tcp))
}
