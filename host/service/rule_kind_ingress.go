package service

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// IngressRules lets the hosts keep a copy of the ingress rules. Those without regions are kept
// too, because they can take requests from one with regions.
func (p *Plane) IngressRules() rules.Kind {
	return rules.Kind{
		Key: ingressKey("*"), Read: readIngress, Restore: p.restoreIngress, Describe: describeIngress,
		Subjects: func(tx store.ReadTx) (ids []string, err error) {
			err = eachMember(tx, ingressIndex, func(_, id string) { ids = append(ids, id) })
			return ids, err
		},
		Unrestricts: func(old, next *rules.Rule) bool {
			rule := ingressOf(next.Value)
			return rule != nil && len(rule.AllowedRegions) == 0 && len(ingressOf(old.Value).GetAllowedRegions()) > 0
		},
	}
}

// eachMember calls fn with the members of one index of every service.
func eachMember(tx store.ReadTx, index func(service string) string, fn func(service, member string)) error {
	services, err := listedServices(tx)
	if err != nil {
		return err
	}
	queries := make([]store.ScanQuery, len(services))
	for i, service := range services {
		queries[i].Index = index(service)
	}
	found, err := store.ScanMany(tx, queries...)
	for i, entries := range found {
		for _, e := range entries {
			fn(services[i], e.Member)
		}
	}
	return err
}

// ingressOf returns nil for a deleted or corrupt rule.
func ingressOf(value []byte) *donav1.Ingress {
	var state statev1.IngressState
	if proto.Unmarshal(value, &state) != nil || state.Ingress.GetService() == "" {
		return nil
	}
	return state.Ingress
}

func readIngress(record store.Record) ([]*rules.Rule, error) {
	rule := ingressOf(record.Value)
	if rule == nil {
		return nil, store.ErrDamaged
	}
	// The name only describes the rule after its deletion, and must fit in an index.
	return []*rules.Rule{{Name: fmt.Sprintf("%.100s", rule.Host+rule.PathPrefix), Value: record.Value}}, nil
}

func (p *Plane) restoreIngress(tx store.Tx, actor, id string, lost []*rules.Rule) error {
	record, err := tx.Get(ingressKey(id))
	if err != nil {
		return err
	}
	old, rule := ingressOf(record.Value), ingressOf(lost[0].Value)
	if old != nil && old.Service != rule.GetService() {
		err = p.deleteIngress(tx, actor, id, old)
	}
	if rule == nil {
		return err
	}
	return cmp.Or(err, tx.Put(ingressKey(id), lost[0].Value), tx.IndexPut(ingressIndex(rule.Service), id, 0), p.Ensure(tx, rule.Service),
		p.audit.Append(tx, rule.Service, audit.Entry{Kind: "ingress.set", Actor: actor, Detail: ingressDetail(rule)}))
}

func describeIngress(_ string, kept *rules.Rule) string {
	rule := ingressOf(kept.Value)
	if rule == nil {
		return "ingress rule " + kept.Name + " is deleted"
	}
	return fmt.Sprintf("ingress rule %s leads to %s in %s", kept.Name, rule.Service, cmp.Or(stored.Abridge(rule.AllowedRegions), "any region"))
}
