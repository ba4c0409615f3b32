// Package denials finds the callers that get no endpoint of a service, because its sharing rule
// denies them or they cannot be placed. Package api tells the [Monitor] of each attempt, and shows
// the result in the status. The hosts share what they have seen through package callerledger.
package denials

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/process/backoff"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	reviewInterval = 2 * time.Second
	// RepeatInterval is how often to repeat the check of a denied caller that waits instead of retrying.
	RepeatInterval = lastingAfter / 2
)

// A Monitor is safe for concurrent use. A nil Monitor knows no callers.
type Monitor struct {
	store    store.Store
	services Services
	presence *callerledger.Tracker
	attempts attempts
	found    atomic.Pointer[[]finding]
}

// A finding is a group that the current rules deny.
type finding struct {
	group
	lasting bool
	text    string
}

// New returns a Monitor, which finds nothing until Run.
func New(st store.Store, services Services, presence *callerledger.Tracker) *Monitor {
	m := &Monitor{store: st, services: services, presence: presence}
	m.attempts.periods, m.attempts.byReporter = map[group]period{}, map[string]int{}
	m.found.Store(new([]finding))
	return m
}

// NoteWatch records that a rule has denied a caller's watch.
func (m *Monitor) NoteWatch(access sharing.Access, caller, region string) {
	if m != nil {
		m.attempts.add(deniedBy(access, caller, region), caller, netip.Addr{}, time.Now())
	}
}

// NoteHiddenRoute records that a proxy responds 503 for a part of a site that it serves. That raises no
// alarm, because the route may be meant for another proxy.
func (m *Monitor) NoteHiddenRoute(access sharing.Access, caller, region string) {
	if m == nil {
		return
	}
	g := deniedBy(access, caller, region)
	g.isRoute = true
	m.attempts.add(g, caller, netip.Addr{}, time.Now())
}

func deniedBy(access sharing.Access, caller, region string) group {
	g := group{service: access.Service, caller: caller, cause: statev1.DeniedCaller_CAUSE_CONSUMER}
	if access.Admits(caller) {
		g.cause, g.region = statev1.DeniedCaller_CAUSE_REGION, region
	}
	return g
}

// NoteCalls records the callers that a service's mTLS port has rejected, each with the milliseconds since.
func (m *Monitor) NoteCalls(service string, callers map[string]uint32) {
	if m == nil {
		return
	}
	for caller, ageMS := range callers {
		g := group{service: service, caller: caller, cause: statev1.DeniedCaller_CAUSE_CONSUMER}
		m.attempts.add(g, service, netip.Addr{}, time.Now().Add(-time.Duration(ageMS)*time.Millisecond))
	}
}

// Run keeps the findings up to date until ctx ends. What fails is repeated; the store has its own alarm.
func (m *Monitor) Run(ctx context.Context) error {
	for backoff.Sleep(ctx, reviewInterval) == nil {
		_ = m.review(ctx)
	}
	return nil
}

// review checks the groups of all hosts against the current rules.
func (m *Monitor) review(ctx context.Context) error {
	var table *regions.Table
	var others []*statev1.DeniedCaller
	if err := m.store.View(ctx, func(tx store.ReadTx) (err error) {
		table, others, err = m.readShared(tx)
		return err
	}); err != nil {
		return err
	}
	for service, c := range m.presence.Unplaced(table) {
		g := group{service: service, caller: c.Service, cause: statev1.DeniedCaller_CAUSE_UNPLACED, region: c.Region}
		m.attempts.add(g, c.Service, c.IP, time.Now())
	}
	own := m.attempts.list()
	var found []finding
	if err := m.store.View(ctx, func(tx store.ReadTx) (err error) {
		found, err = explainAll(tx, m.services, table, slices.Concat(own, others))
		return err
	}); err != nil {
		return err
	}
	m.found.Store(&found)
	admitted := map[group]bool{}
	for _, d := range own {
		admitted[groupOf(d)] = true
	}
	for _, f := range found {
		delete(admitted, f.group)
	}
	m.attempts.forget(admitted)
	m.presence.ShareDenied(slices.DeleteFunc(own, func(d *statev1.DeniedCaller) bool { return admitted[groupOf(d)] }))
	return nil
}

func (m *Monitor) readShared(tx store.ReadTx) (*regions.Table, []*statev1.DeniedCaller, error) {
	table, tableErr := regions.Load(tx)
	others, err := m.presence.DeniedElsewhere(tx)
	return table, others, cmp.Or(corruption.Ignore(tableErr), err)
}

// AlarmsOf describes the denied callers of a service that keep trying.
func (m *Monitor) AlarmsOf(service string) []string { return m.texts(service, true) }

// AddWarnings adds the other denied callers to a service's warnings, and removes those that are alarms.
func (m *Monitor) AddWarnings(service string, warnings []string) []string {
	for _, text := range m.texts(service, false) {
		if !slices.Contains(warnings, text) {
			warnings = append(warnings, text)
		}
	}
	alarms := m.AlarmsOf(service)
	return slices.DeleteFunc(warnings, func(text string) bool { return slices.Contains(alarms, text) })
}

func (m *Monitor) texts(service string, lasting bool) (texts []string) {
	if m == nil {
		return nil
	}
	for _, f := range *m.found.Load() {
		if f.service == service && f.lasting == lasting {
			texts = append(texts, f.text)
		}
	}
	return distinct(texts)
}

// SharingAlarms has one alarm for each caller that a service's sharing rule keeps denying.
func (m *Monitor) SharingAlarms() (alarms []alarm.Alarm) {
	for _, f := range *m.found.Load() {
		if f.lasting && f.cause != statev1.DeniedCaller_CAUSE_UNPLACED {
			id := fmt.Sprint(f.service, "/", f.caller, "/", f.region)
			alarms = append(alarms, alarm.Alarm{ID: id, Service: f.service, Text: "service " + f.service + ": " + f.text})
		}
	}
	alarm.Sort(alarms)
	return slices.Compact(alarms)
}

// RegionAlarms has one alarm for each caller that stays unplaced, however many services it uses, or
// whose address contradicts its region.
func (m *Monitor) RegionAlarms() []string {
	texts := slices.Clone(m.presence.Alarms())
	for _, f := range *m.found.Load() {
		if f.lasting && f.cause == statev1.DeniedCaller_CAUSE_UNPLACED {
			texts = append(texts, f.text)
		}
	}
	return distinct(texts)
}

func distinct(texts []string) []string {
	slices.Sort(texts)
	return slices.Compact(texts)
}
