package pool

import (
	"maps"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/totals"
	"github.com/dodona-project/dodona/host/store"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

var useOfState = map[controlplanev1.ProxyStatus_State]controlplanev1.ProxyStatus_Use{
	ownership.New:       controlplanev1.ProxyStatus_USE_NEW,
	ownership.Suspect:   controlplanev1.ProxyStatus_USE_SUSPECT,
	ownership.Unhealthy: controlplanev1.ProxyStatus_USE_UNHEALTHY,
	ownership.Extracted: controlplanev1.ProxyStatus_USE_EXTRACTED,
	ownership.Expired:   controlplanev1.ProxyStatus_USE_EXPIRED,
	ownership.Disabled:  controlplanev1.ProxyStatus_USE_DISABLED,
}

// A useMap decides which proxies a request through a gateway can get, at one time. Every count and
// list of available proxies comes from it.
type useMap struct {
	now      int64
	enabled  map[string]bool     // by upstream
	shared   map[string]bool     // by upstream
	routings map[string][]string // the enabled ones, by upstream
	running  map[string]bool     // the workers that report and are not shutting down
	draining map[string]bool     // by proxy
	avoided  totals.Avoided
}

// readUses returns the uses of all proxies. have may be nil.
func (p *Pool) readUses(tx store.ReadTx, have *published) (*useMap, error) {
	crews, err := loadCrews(tx)
	if err != nil {
		return nil, err
	}
	avoided, err := totals.LoadAllAvoided(tx)
	return p.newUseMap(tx, have, crews, avoided), err
}

// readUsesOf reads only what the uses of some proxies depend on.
func (p *Pool) readUsesOf(tx store.ReadTx, have *published, proxies []*statev1.ProxyState) (*useMap, error) {
	isShared := func(s *statev1.ProxyState) bool { return have != nil && have.shared[s.Upstream] }
	if slices.ContainsFunc(proxies, isShared) {
		return p.readUses(tx, have)
	}
	owners, err := loadUsers(tx, proxies)
	if err != nil {
		return nil, err
	}
	avoided, err := totals.LoadAvoided(tx, proxies)
	return p.newUseMap(tx, have, slices.Collect(maps.Values(owners)), avoided), err
}

func (p *Pool) newUseMap(tx store.ReadTx, have *published, crews []*crew, avoided totals.Avoided) *useMap {
	m := &useMap{
		now: tx.Now().UnixMilli(), enabled: map[string]bool{}, routings: map[string][]string{},
		running: map[string]bool{}, draining: map[string]bool{}, avoided: avoided,
	}
	if have == nil {
		return m
	}
	m.shared = have.shared
	for i := range have.config.Upstreams {
		m.enabled[have.config.Upstreams[i].Name] = have.config.Upstreams[i].Enabled
	}
	for i := range have.config.Routings {
		if r := &have.config.Routings[i]; r.Enabled {
			for _, ref := range r.Upstreams {
				m.routings[ref.Name] = append(m.routings[ref.Name], r.Name)
			}
		}
	}
	for _, c := range crews {
		if w := p.capacity(have.times, c, m.now); !w.Silent && !w.Leaving {
			m.running[c.id] = true
		}
		for _, t := range c.drains.Tickets {
			m.draining[t.ProxyId] = true
		}
	}
	return m
}

// of returns a proxy's use, and whether some requests can get it. A suspect, ejected or suspended
// proxy does not count, because gateways use it only as a last resort.
func (m *useMap) of(s *statev1.ProxyState) (use controlplanev1.ProxyStatus_Use, available bool) {
	shared := m.shared[s.Upstream]
	switch {
	case s.State != ownership.Available:
		return useOfState[s.State], false
	case m.now >= s.UsableMs:
		return controlplanev1.ProxyStatus_USE_EXPIRED, false
	case !m.enabled[s.Upstream]:
		return controlplanev1.ProxyStatus_USE_UPSTREAM_DISABLED, false
	case !shared && s.Owner == "":
		return controlplanev1.ProxyStatus_USE_UNASSIGNED, false
	case len(m.routings[s.Upstream]) == 0:
		return controlplanev1.ProxyStatus_USE_NO_ROUTING, false
	case len(m.running) == 0, !shared && !m.running[s.Owner]:
		return controlplanev1.ProxyStatus_USE_NO_GATEWAY, false
	case !shared && m.draining[s.Id]:
		return controlplanev1.ProxyStatus_USE_DRAINING, false
	}
	return m.ofOffered(s)
}

// ofOffered is of for a proxy that a running gateway has in a routing.
func (m *useMap) ofOffered(s *statev1.ProxyState) (use controlplanev1.ProxyStatus_Use, available bool) {
	// A ban or an ejection applies only on the gateway that reported it.
	elsewhere := m.shared[s.Upstream] && len(m.running) > 1
	available = slices.ContainsFunc(m.routings[s.Upstream], func(routing string) bool {
		return !slices.Contains(s.DeniedRoutings, routing) && (elsewhere || !m.avoided.Suspends(s.Id, routing))
	})
	switch {
	case m.avoided.Ejected(s.Id):
		use = controlplanev1.ProxyStatus_USE_EJECTED
	case len(m.avoided[s.Id]) > 0:
		use = controlplanev1.ProxyStatus_USE_BANNED
	case restricted(s):
		use = controlplanev1.ProxyStatus_USE_EXCLUDED
	default:
		use = controlplanev1.ProxyStatus_USE_AVAILABLE
	}
	return use, available
}

// describe sets the use in the statuses of proxies, which are in the same order.
func (m *useMap) describe(statuses []*controlplanev1.ProxyStatus, proxies []*statev1.ProxyState) {
	for i, s := range proxies {
		statuses[i].Use, statuses[i].Available = m.of(s)
	}
}

// count adds proxies to each of the counts.
func (m *useMap) count(proxies []*statev1.ProxyState, counts ...*controlplanev1.ProxyCounts) {
	byUse := map[controlplanev1.ProxyStatus_Use]uint32{}
	var available, banned uint32
	for _, s := range proxies {
		use, isAvailable := m.of(s)
		byUse[use]++
		if isAvailable {
			available++
		}
		if isAvailable && use == controlplanev1.ProxyStatus_USE_BANNED {
			banned++
		}
	}
	gone := byUse[controlplanev1.ProxyStatus_USE_EXTRACTED] + byUse[controlplanev1.ProxyStatus_USE_EXPIRED] + byUse[controlplanev1.ProxyStatus_USE_DISABLED]
	for _, c := range counts {
		c.Total += uint32(len(proxies)) - gone
		c.Available += available
		c.AvailableBanned += banned
		c.Failing += byUse[controlplanev1.ProxyStatus_USE_SUSPECT] + byUse[controlplanev1.ProxyStatus_USE_UNHEALTHY]
		for use, n := range byUse {
			c.ByUse[strings.TrimPrefix(use.String(), "USE_")] += n
		}
	}
}

func newProxyCounts() *controlplanev1.ProxyCounts {
	return &controlplanev1.ProxyCounts{ByUse: map[string]uint32{}}
}
