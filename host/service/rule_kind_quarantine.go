package service

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// QuarantineRules lets the hosts keep a copy of each service's quarantines, with one rule for each variant.
func QuarantineRules(p *Plane) rules.Kind {
	return rules.Kind{
		Key: quarantineKey("*"), Subjects: listedServices, Read: readQuarantines, Restore: quarantineRestorer{p}.restore, Describe: describeQuarantine,
	}
}

func readQuarantines(record store.Record) (found []*rules.Rule, err error) {
	var state statev1.Quarantine
	if err := stored.Parse("quarantine", record.Value, &state); err != nil {
		return nil, err
	}
	for _, v := range state.Variants {
		v.SinceMs = 0 // a restored quarantine begins again
		value, err := proto.MarshalOptions{Deterministic: true}.Marshal(v)
		if err != nil {
			return nil, err
		}
		found = append(found, &rules.Rule{Name: v.Variant, Value: value})
	}
	return found, nil
}

type quarantineRestorer struct{ plane *Plane }

func (r quarantineRestorer) restore(tx store.Tx, actor, service string, lost []*rules.Rule) (refused error) {
	for _, rule := range lost {
		kind, err := r.write(tx, service, rule)
		if err != nil {
			return err
		}
		detail := map[string]string{"variant": rule.Name, "reason": rules.RestoreReason}
		refused = cmp.Or(refused, r.plane.audit.Append(tx, service, audit.Entry{Kind: kind, Actor: actor, Detail: detail}))
	}
	return refused
}

// write returns the kind of the audit entry.
func (r quarantineRestorer) write(tx store.Tx, service string, rule *rules.Rule) (string, error) {
	if len(rule.Value) == 0 {
		_, err := r.plane.LiftQuarantine(tx, service, rule.Name)
		return "quarantine.lift", err
	}
	var v statev1.QuarantinedVariant
	if err := proto.Unmarshal(rule.Value, &v); err != nil {
		return "", err
	}
	err := r.plane.Quarantine(tx, service, rule.Name, v.RolloutId, v.Reason)
	return "quarantine.restore", cmp.Or(err, tx.IndexPut(records.LostRollbacks, service, 0))
}

func describeQuarantine(service string, rule *rules.Rule) string {
	if len(rule.Value) == 0 {
		return "variant " + rule.Name + " of " + service + " is not quarantined"
	}
	return "variant " + rule.Name + " of " + service + " is quarantined"
}
