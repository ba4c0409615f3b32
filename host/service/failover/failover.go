// Package failover applies a TCP service's probe to the choice of its primaries. It checks the target
// of an operator's switch, and follows a failover that the database has made. It promotes nothing.
//
// While the primaries follow the probe, the scheduled health checks leave the service alone, because
// they would eject its replicas. Instead, every host checks every endpoint each second, and merges the
// results in one record. A host that cannot reach the primary therefore moves nothing while another can.
package failover

import (
	"bytes"
	"context"
	"slices"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Services is the rest of the service plane.
type Services interface {
	// Probe returns how the policy says to check a service.
	Probe(tx store.ReadTx, service string) (healthcheck.Scope, error)
	Targets(tx store.ReadTx, service string) ([]healthcheck.Target, error)
	SetOut(tx store.Tx, service, id string, registeredMs int64, out bool) error
}

// A Checker is [healthcheck.Direct].
type Checker interface {
	Check(ctx context.Context, service string, how healthcheck.Scope, t healthcheck.Target) healthcheck.Result
}

// A Controller is safe for concurrent use.
type Controller struct {
	Store       store.Store
	Services    Services
	Connections *connections.Manager
	Plane       string // the name of the service plane in package healthcheck
	Host        string // the actor of a switch that the probe causes
	Checker     Checker
}

// A scene is a service at one revision.
type scene struct {
	service string
	nowMs   int64
	rule    *statev1.TcpRule // nil unless it is a TCP service, and then the rest is empty
	how     healthcheck.Scope
	targets []healthcheck.Target
}

func (c *Controller) load(tx store.ReadTx, service string) (*scene, error) {
	record, err := connections.Load(tx, service)
	s := &scene{service: service, nowMs: tx.Now().UnixMilli(), rule: record.GetTcp()}
	if err != nil || s.rule == nil {
		return s, err
	}
	if s.how, err = c.Services.Probe(tx, service); err != nil {
		return s, err
	}
	if s.targets, err = c.Services.Targets(tx, service); err != nil {
		return s, err
	}
	state, err := lastresort.Load(tx, service)
	for _, silent := range state.GetSilent() { // its dona cannot reach the hosts, but they may reach it
		e := silent.Endpoint
		if connections.IsPrimary(s.rule, e) {
			s.targets = append(s.targets, healthcheck.Target{ID: e.Id, Address: e.Address, Variant: e.Variant, Region: e.Region, Tunnel: e.Mtls})
		}
	}
	return s, err
}

func (s *scene) target(id string) (healthcheck.Target, bool) {
	at := slices.IndexFunc(s.targets, func(t healthcheck.Target) bool { return t.ID == id })
	if at < 0 {
		return healthcheck.Target{}, false
	}
	return s.targets[at], true
}

// isRegistered is false for a silent endpoint.
func (s *scene) isRegistered(id string) bool {
	t, _ := s.target(id)
	return t.RegisteredMs != 0
}

// follows reports whether the primaries follow the policy's probe. A restore can bring back another
// probe than the one that was verified.
func (s *scene) follows() bool {
	return s.rule.GetByProbe() && bytes.Equal(s.rule.PrimaryProbe, s.how.Digest())
}
