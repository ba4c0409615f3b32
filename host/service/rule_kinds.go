package service

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The rules in a service's policy.
const (
	residencyRule = "residency"
	exceptionRule = "cross_boundary"
)

// ResidencyRules lets the hosts keep a copy of each service's residency policy and exception.
func (p *Plane) ResidencyRules() rules.Kind {
	return rules.Kind{Key: policyKey("*"), Subjects: listedServices, Read: readResidency, Restore: p.restoreResidency, Describe: describeResidency}
}

// SharingRules lets the hosts keep a copy of each service's sharing list.
func (p *Plane) SharingRules() rules.Kind {
	return rules.Kind{Key: sharing.Key("*"), Subjects: listedServices, Read: readSharing, Restore: p.restoreSharing, Describe: describeSharing}
}

func listedServices(tx store.ReadTx) (services []string, err error) {
	entries, err := tx.Scan(servicesIndex, 0, 0, 0)
	for _, e := range entries {
		services = append(services, e.Member)
	}
	return services, err
}

func readResidency(record store.Record) (found []*rules.Rule, err error) {
	var state statev1.Policy
	if err := stored.Parse("policy", record.Value, &state); err != nil {
		return nil, err
	}
	exception, residency := &rules.Rule{Name: exceptionRule, ChangedMs: state.ExceptionMs}, &rules.Rule{Name: residencyRule}
	if state.Policy.CrossBoundary {
		exception.Value = []byte{1}
	}
	if state.RuleMs != state.ExceptionMs { // else it is the exception's time
		residency.ChangedMs = state.RuleMs
	}
	residency.Value, err = proto.MarshalOptions{Deterministic: true}.Marshal(state.Policy.Residency)
	for _, rule := range []*rules.Rule{exception, residency} {
		if len(rule.Value) > 0 || rule.ChangedMs != 0 {
			found = append(found, rule)
		}
	}
	return found, err
}

func (p *Plane) restoreResidency(tx store.Tx, actor, service string, lost []*rules.Rule) error {
	req := &donav1.SetServicePolicyRequest{Service: service}
	for _, rule := range lost {
		switch {
		case rule.Name == exceptionRule:
			req.CrossBoundary = proto.Bool(len(rule.Value) > 0)
		case len(rule.Value) == 0:
			req.ClearResidency = true
		default:
			req.Residency = new(donav1.ResidencyPolicy)
			if err := proto.Unmarshal(rule.Value, req.Residency); err != nil {
				return err
			}
		}
	}
	return p.restorePolicy(tx, actor, req)
}

// restorePolicy writes the policy's record even if the request fails.
func (p *Plane) restorePolicy(tx store.Tx, actor string, req *donav1.SetServicePolicyRequest) error {
	service := req.Service
	refused := p.Within(tx).SetPolicy(context.Background(), actor, req, nil, nil)
	if refused == nil {
		return nil
	}
	record, err := policyRecord(tx, service)
	if err != nil {
		return err
	}
	merge(record.Policy, req)
	return cmp.Or(store.Save(tx, policyKey(service), record), regions.ListException(tx, service, record.Policy.CrossBoundary), refused)
}

func describeResidency(service string, rule *rules.Rule) string {
	var policy donav1.ResidencyPolicy
	switch {
	case rule.Name == exceptionRule && len(rule.Value) > 0:
		return "calls to " + service + " may cross boundaries"
	case rule.Name == exceptionRule:
		return "calls to " + service + " may not cross boundaries"
	case len(rule.Value) == 0 || proto.Unmarshal(rule.Value, &policy) != nil:
		return service + " has no residency policy"
	}
	return fmt.Sprintf("the residency policy of %s allows %s", service, stored.Abridge(policy.AllowedRegions))
}

func readSharing(record store.Record) ([]*rules.Rule, error) {
	if err := stored.Parse("sharing", record.Value, new(statev1.SharedState)); err != nil {
		return nil, err
	}
	return []*rules.Rule{{Value: record.Value}}, nil
}

func (p *Plane) restoreSharing(tx store.Tx, actor, service string, lost []*rules.Rule) error {
	var state statev1.SharedState
	if err := proto.Unmarshal(lost[0].Value, &state); err != nil {
		return err
	}
	old, refused := sharing.Load(tx, service)
	if refused == nil {
		refused = sharingEdit{p, tx, old}.restore(actor, &state)
	}
	if state.Shared == nil {
		return cmp.Or(tx.Delete(sharing.Key(service)), refused)
	}
	return cmp.Or(tx.Put(sharing.Key(service), lost[0].Value), refused)
}

func describeSharing(service string, rule *rules.Rule) string {
	var state statev1.SharedState
	if proto.Unmarshal(rule.Value, &state) != nil || state.Shared == nil {
		return service + " has no sharing list"
	}
	return service + " is shared with " + sharing.Describe(state.Shared)
}
