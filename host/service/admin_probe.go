package service

import (
	"bytes"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/failover"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The hosts forward a probe to the application behind a TCP endpoint's mTLS port, whatever the sharing
// rule says. A probe can send anything, so they do that only for one that an admin has written.

func probeOf(policy *donav1.ServicePolicy) healthcheck.Scope {
	return healthcheck.Scope{Probe: policy.GetProbe(), Config: policy.GetProbeConfig()}
}

func hasAdminProbe(record *statev1.Policy) bool {
	return len(record.AdminProbe) > 0 && bytes.Equal(record.AdminProbe, probeOf(record.Policy).Digest())
}

// scopeOf says how to check a service that has a policy record and a TCP rule, which may be nil.
func scopeOf(record *statev1.Policy, rule *statev1.TcpRule) healthcheck.Scope {
	how := probeOf(record.Policy)
	how.Forwards = rule != nil && !how.NamesPort() && hasAdminProbe(record)
	return how
}

// tcpRule is nil for a corrupt record too.
func tcpRule(tx store.ReadTx, service string) (*statev1.TcpRule, error) {
	record, err := connections.Load(tx, service)
	if err != nil {
		return nil, corruption.Ignore(err)
	}
	return record.Tcp, nil
}

// adminProbeAfter returns the record's AdminProbe after a request that results in the policy next.
func adminProbeAfter(tx store.ReadTx, admin bool, req *donav1.SetServicePolicyRequest, record *statev1.Policy, next *donav1.ServicePolicy) ([]byte, error) {
	if req.Probe == "" && req.ProbeConfig == nil {
		return record.AdminProbe, nil
	}
	digest := probeOf(next).Digest()
	if admin {
		// An admin who changes only a part may not have seen what a deployer has put in the rest.
		writesAll := req.Probe != "" && proto.Equal(req.ProbeConfig, next.ProbeConfig)
		if next.Probe == "" || !writesAll && !hasAdminProbe(record) {
			return nil, nil
		}
		return digest, nil
	}
	if bytes.Equal(digest, probeOf(record.Policy).Digest()) {
		return record.AdminProbe, nil
	}
	rule, err := tcpRule(tx, req.Service)
	if rule.GetByProbe() || rule != nil && hasAdminProbe(record) {
		return nil, refusal.New(refusal.Denied, "an admin has set the probe of the TCP service %s, or made its primary follow it; changing it requires the admin role", req.Service)
	}
	return nil, err
}

// Probes reads how the plane's services are checked.
type Probes struct{ *Plane }

// Probe returns how the policy says to check a service.
func (Probes) Probe(tx store.ReadTx, service string) (healthcheck.Scope, error) {
	record, err := policyRecord(tx, service)
	if err != nil {
		return healthcheck.Scope{}, err
	}
	rule, err := tcpRule(tx, service)
	return scopeOf(record, rule), err
}

// after returns how a service is checked after a request.
func (Probes) after(tx store.ReadTx, admin bool, req *donav1.SetServicePolicyRequest) (healthcheck.Scope, error) {
	record, err := policyRecord(tx, req.Service)
	if err != nil {
		return healthcheck.Scope{}, err
	}
	next := &statev1.Policy{Policy: proto.CloneOf(record.Policy)}
	merge(next.Policy, req)
	if next.AdminProbe, err = adminProbeAfter(tx, admin, req, record, next.Policy); err != nil {
		return healthcheck.Scope{}, err
	}
	rule, err := tcpRule(tx, req.Service)
	return scopeOf(next, rule), err
}

// InFile returns how a service would be checked after the caller of ctx has applied a file with a probe.
func (p Probes) InFile(ctx context.Context, tx store.ReadTx, req *donav1.SetServicePolicyRequest) (healthcheck.Scope, error) {
	how := healthcheck.Scope{Probe: req.Probe, Config: req.ProbeConfig}
	current, err := p.Probe(tx, req.Service)
	if err != nil || bytes.Equal(current.Digest(), how.Digest()) { // an unchanged setting is not applied
		return current, err
	}
	rule, err := tcpRule(tx, req.Service)
	how.Forwards = rule != nil && !how.NamesPort() && isAdmin(ctx)
	return how, err
}

// checkAfresh runs the checks that a request requires. None can run within a transaction.
func (p Probes) checkAfresh(ctx context.Context, actor string, req *donav1.SetServicePolicyRequest) (*failover.Change, error) {
	change := p.Failover.Change(actor, req)
	_, joined := p.store.(joinedStore)
	if joined || p.Failover.Checker == nil || !change.Applies() {
		return change, nil
	}
	return change, change.Check(ctx, func(tx store.ReadTx) (healthcheck.Scope, error) { return p.after(tx, isAdmin(ctx), req) })
}
