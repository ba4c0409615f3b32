package service

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/routing/plan"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	monitorInterval = time.Second
	monitorBatch    = 256 // services per read

	// A silent endpoint is dropped this long after its last successful call: silentTTL
	// while the service has other endpoints for its callers, otherwise neededSilentTTL.
	silentTTL       = time.Minute
	neededSilentTTL = 24 * time.Hour
	// reportGrace is how long callers have to report after the host or its store returns.
	reportGrace = time.Minute
	// usedAlarm is how long a reported last-resort call keeps the alarm active.
	usedAlarm = 3 * useResolution
)

// LastResortMonitor raises alarms for services that use last-resort routing, drops silent
// endpoints that have expired or whose identity is revoked, and publishes their certificates.
// Every host runs one.
type LastResortMonitor struct {
	plane    *Plane
	revoked  func(service, spiffeID string, registered time.Time) bool
	services map[string]*monitored // only those with something to watch
	since    time.Time             // store clock; start of the current run of successful passes
	last     time.Time
	alarms   atomic.Pointer[[]alarm.Alarm]
}

type monitored struct {
	state    *statev1.LastResortState
	snapshot *Snapshot // nil while every variant with weight has an eligible endpoint, and the plan excludes none
	retained time.Time // see ServiceHead.last_endpoint_ms
	unserved []string  // regions of the boundaries that have only silent endpoints
	tcp      *statev1.TcpRule
}

func (m *monitored) degraded() string {
	if m.snapshot == nil {
		return ""
	}
	return m.snapshot.degraded
}

// NewLastResortMonitor returns a monitor. revoked reports whether the identity that
// registered an endpoint at some time has been revoked; spiffeID may be empty.
func NewLastResortMonitor(p *Plane, revoked func(service, spiffeID string, registered time.Time) bool) *LastResortMonitor {
	m := &LastResortMonitor{plane: p, revoked: revoked, services: map[string]*monitored{}}
	m.alarms.Store(new([]alarm.Alarm))
	return m
}

// Alarms returns the active alarms as of the last pass.
func (m *LastResortMonitor) Alarms() []string { return alarm.Texts(m.TypedAlarms()) }

// TypedAlarms returns Alarms with their facts, for the rest of the host. They are read-only.
func (m *LastResortMonitor) TypedAlarms() []alarm.Alarm { return *m.alarms.Load() }

// Run returns nil when ctx is done.
func (m *LastResortMonitor) Run(ctx context.Context) error {
	changes := store.WatchKeys(ctx, m.plane.store, "svc/", func(key string) (string, bool) {
		service, rest, _ := strings.Cut(strings.TrimPrefix(key, "svc/"), "/")
		return service, rest == "head" || rest == "lastresort"
	})
	tick := time.NewTicker(monitorInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if m.read(ctx, changes) != nil { // the store has its own alarm
			changes.Invalidate()
		} else {
			m.review(ctx)
		}
	}
}

// read updates the services that changed, and the store's time.
func (m *LastResortMonitor) read(ctx context.Context, changes *store.Changes) error {
	names, all := changes.Take()
	if len(names)+len(m.services) == 0 && !all {
		return nil
	}
	var now time.Time
	if err := m.plane.store.View(ctx, func(tx store.ReadTx) (err error) {
		if now = tx.Now(); all {
			names, err = indexMembers(tx, servicesIndex)
		}
		return err
	}); err != nil {
		return err
	}
	if all {
		maps.DeleteFunc(m.services, func(name string, _ *monitored) bool { _, found := slices.BinarySearch(names, name); return !found })
	}
	for batch := range slices.Chunk(names, monitorBatch) {
		if err := m.plane.store.View(ctx, func(tx store.ReadTx) error { return m.readBatch(tx, batch) }); err != nil {
			return err
		}
	}
	if now.Sub(m.last) > reportGrace/2 {
		m.since = now
	}
	m.last = now
	return nil
}

func (m *LastResortMonitor) readBatch(tx store.ReadTx, names []string) error {
	var keys []string
	for _, name := range names {
		keys = append(keys, headKey(name), weightsKey(name), policyKey(name), quarantineKey(name), planKey(name), lastresort.Key(name))
	}
	if _, err := tx.GetMany(keys...); err != nil {
		return err
	}
	for _, name := range names {
		if err := m.readService(tx, name); corruption.Ignore(err) != nil { // snapshots report corrupt records
			return err
		}
	}
	return nil
}

func (m *LastResortMonitor) readService(tx store.ReadTx, name string) error {
	var head statev1.ServiceHead
	_, headErr := stored.Load(tx, headKey(name), &head)
	state, stateErr := lastresort.Load(tx, name)
	healthy, splitErr := m.plane.splitServes(tx, name, &head)
	stored, planErr := m.plane.Plan(tx, name)
	if err := errors.Join(headErr, stateErr, splitErr, planErr); err != nil {
		return err
	}
	healthy = healthy && !plan.MayExclude(stored.Plan)
	next := &monitored{state: state, retained: time.UnixMilli(head.LastEndpointMs)}
	if len(state.Silent) > 0 {
		var err error
		if next.unserved, err = unservedRegions(tx, &head); err != nil {
			return err
		}
		if next.tcp, err = loadTCPRule(tx, name); err != nil {
			return err
		}
	}
	if !healthy && int(head.Endpoints)+len(state.Silent) > 0 {
		var previous *Snapshot
		if old := m.services[name]; old != nil {
			previous = old.snapshot
		}
		var err error
		if next.snapshot, err = m.plane.Build(tx, name, previous); err != nil {
			return err
		}
	}
	m.services[name] = next
	return nil
}

// unservedRegions returns the regions of the boundaries in which a service has no live endpoint.
func unservedRegions(tx store.ReadTx, head *statev1.ServiceHead) (unserved []string, err error) {
	table, err := loadRegions(tx)
	for _, boundary := range table.Boundaries() {
		members := table.Members(boundary)
		serves := func(c *statev1.Cell) bool { return c.Live > 0 && slices.Contains(members, c.Region) }
		if !slices.ContainsFunc(head.Cells, serves) {
			unserved = append(unserved, members...)
		}
	}
	return unserved, err
}

// splitServes reports whether every variant with weight has an eligible endpoint or,
// without weights, whether any variant has.
func (p *Plane) splitServes(tx store.ReadTx, service string, head *statev1.ServiceHead) (bool, error) {
	weights, _, weightsErr := p.Weights(tx, service)
	policy, policyErr := p.Policy(tx, service)
	quarantine, quarantineErr := p.Quarantined(tx, service)
	serves := func(variant string) bool {
		_, quarantined := slices.BinarySearchFunc(quarantine.Variants, variant, byVariant)
		return !quarantined && count(head, variant, policy.GetResidency().GetAllowedRegions()) > 0
	}
	healthy := slices.ContainsFunc(head.Cells, func(c *statev1.Cell) bool { return serves(c.Variant) })
	for _, w := range weights.Weights {
		healthy = healthy && (w.Weight == 0 || serves(w.Variant))
	}
	return healthy, errors.Join(weightsErr, policyErr, quarantineErr)
}

// review publishes the alarms and prunes silent endpoints.
func (m *LastResortMonitor) review(ctx context.Context) {
	var alarms []alarm.Alarm
	for _, name := range slices.Sorted(maps.Keys(m.services)) {
		s := m.services[name]
		switch {
		case s.degraded() != "":
			alarms = append(alarms, alarm.Alarm{Service: name, Text: "service " + name + ": " + s.degraded()})
		case m.last.Sub(time.UnixMilli(s.state.UsedMs)) < usedAlarm:
			text := "service " + name + ": callers have used a last resort within the last " + usedAlarm.String()
			alarms = append(alarms, alarm.Alarm{Service: name, Text: text})
		case len(s.state.Silent)+len(s.state.Certificates) == 0:
			delete(m.services, name)
		}
		if len(s.state.Silent) > 0 {
			_ = m.prune(ctx, name, s) // the next pass retries
		}
		_ = m.pruneCertificates(ctx, name, s) // the same
	}
	m.plane.SilentCertificates.publish(m.services, m.last)
	m.alarms.Store(&alarms)
}

func (m *LastResortMonitor) pruneCertificates(ctx context.Context, name string, s *monitored) error {
	outdated := func(c *statev1.EndpointCertificate) bool { return isOutdated(c, m.last) }
	if !slices.ContainsFunc(s.state.Certificates, outdated) {
		return nil
	}
	return m.plane.store.Update(ctx, store.Soft, func(tx store.Tx) error { return dropCertificates(tx, name, outdated) })
}

// prune drops a service's revoked and expired silent endpoints. While any remain, it keeps
// the service from being collected and their variants open for reports.
func (m *LastResortMonitor) prune(ctx context.Context, name string, s *monitored) error {
	rule := s.tcp
	obsolete := func(e *statev1.SilentEndpoint) bool {
		if m.revoked(name, e.Identity, time.UnixMilli(e.RegisteredMs)) {
			return true
		}
		if connections.IsPrimary(rule, e.Endpoint) { // its callers may keep their sessions for days
			return false
		}
		ttl := silentTTL
		// A silent endpoint that serves nothing must not keep its held replacement waiting for a day.
		needed := s.degraded() != "" && !s.snapshot.withheld
		noNodeLeft := rule.GetBalanced() && s.snapshot != nil && len(s.snapshot.endpoints) == 0
		if needed || noNodeLeft || slices.Contains(s.unserved, e.Endpoint.GetRegion()) {
			ttl = neededSilentTTL
		}
		return m.last.Sub(time.UnixMilli(e.ServedMs)) > ttl && m.last.Sub(m.since) >= reportGrace
	}
	due := m.last.Sub(s.retained) > emptyCellTTL/2
	if !due && !slices.ContainsFunc(s.state.Silent, obsolete) {
		return nil
	}
	return m.plane.store.Update(store.WithPriority(ctx, store.Critical), store.Soft, func(tx store.Tx) error {
		state, err := lastresort.Load(tx, name)
		if err != nil || len(state.Silent) == 0 {
			return err
		}
		if rule, err = loadTCPRule(tx, name); err != nil { // the primary may have changed since
			return err
		}
		dropped, err := dropSilent(tx, name, obsolete)
		if err != nil || !dropped && !due {
			return err
		}
		return m.plane.touch(tx, name, change{urgent: dropped, retain: true, cell: func(head *statev1.ServiceHead) {
			for _, e := range state.Silent {
				cell(head, e.Endpoint.GetVariant(), e.Endpoint.GetRegion()).EmptySinceMs = 0
			}
		}})
	})
}
