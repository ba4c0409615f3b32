// Package watchers records which callers watch each service on any host, and whether they have
// confirmed its weights. It remembers a caller that lost its connection, or whose host went
// away, because that caller still routes by its last snapshot. host/api feeds the [Roster].
// Stops and drains wait for the callers that it reports.
package watchers

import (
	"cmp"
	"hash/fnv"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// MaxWait is how long a caller that is missing or behind is waited for. Time during which
// this host or its store was unavailable does not count.
const MaxWait = 2 * time.Minute

// Plane is the part of the service plane that a Roster reads.
type Plane interface {
	Exists(tx store.ReadTx, service string) (bool, error)
	Weights(tx store.ReadTx, service string) (*statev1.Weights, uint64, error)
}

// Hosts identifies the host processes that share the store.
type Hosts interface {
	Self() (host, process string)
	// Running returns the time of a process's last sign of life if it is not running.
	Running(tx store.ReadTx, host, process string) (running bool, lastSeen time.Time, err error)
}

// A Roster tracks this host's callers in memory, and shares them through the store.
// A nil Roster knows no callers.
type Roster struct {
	store store.Store
	plane Plane
	hosts Hosts

	mu          sync.Mutex
	services    map[string]map[uint32]*caller
	changed     map[string]bool // services whose record may be outdated
	availableAt time.Time       // when this host started, or last found its store unavailable
}

// caller is one client of one service on this host.
type caller struct {
	watches     int       // 0 = missing, unless reportsOnly
	reportsOnly bool      // it reports here, but watches on another host
	listener    uint32    // hash of a proxy's listener; 0 = none
	version     uint64    // the snapshot that it uses; 0 for a client that never reports one
	missingAt   time.Time // when its last watch broke or, if reportsOnly, it last confirmed a snapshot
	behindSince time.Time // zero while it has confirmed the weights
	previews    bool      // it follows preview tokens
}

// New returns a Roster, which writes nothing until Run.
func New(st store.Store, plane Plane, hosts Hosts) *Roster {
	return &Roster{
		store:       st,
		plane:       plane,
		hosts:       hosts,
		services:    map[string]map[uint32]*caller{},
		changed:     map[string]bool{},
		availableAt: time.Now(),
	}
}

func hash(client string) uint32 {
	h := fnv.New32a()
	h.Write([]byte(client))
	return h.Sum32()
}

// Join records a watch by a client that already has the given version, or 0. Call leave when
// the watch ends. A client that closed the watch itself has shut down, or is about to open another.
// The client replaces missing ones with the same listener, unless that is empty.
func (r *Roster) Join(service, client, listener string, version uint64) (leave func(closedByClient bool)) {
	if r == nil || client == "" {
		return func(bool) {}
	}
	id := hash(client)
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.find(service, id)
	c.watches++
	c.reportsOnly = false
	if listener != "" {
		c.listener = hash(listener)
	}
	c.version = cmp.Or(version, c.version)
	if c.version != 0 {
		r.changed[service] = true
	}
	return func(closedByClient bool) { r.leave(service, id, closedByClient) }
}

func (r *Roster) leave(service string, id uint32, closedByClient bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.services[service][id]
	c.watches--
	if c.watches > 0 {
		return
	}
	c.missingAt = time.Now()
	if c.version != 0 {
		r.changed[service] = true
	}
	if closedByClient || c.version == 0 {
		r.forget(service, id)
	}
}

// find adds the caller if it is unknown. It requires r.mu.
func (r *Roster) find(service string, id uint32) *caller {
	if r.services[service] == nil {
		r.services[service] = map[uint32]*caller{}
	}
	if r.services[service][id] == nil {
		r.services[service][id] = &caller{reportsOnly: true}
	}
	return r.services[service][id]
}

// forget requires r.mu.
func (r *Roster) forget(service string, id uint32) {
	delete(r.services[service], id)
	if len(r.services[service]) == 0 {
		delete(r.services, service)
	}
}

// Confirm records that a client has applied a snapshot.
func (r *Roster) Confirm(service, client string, version uint64) {
	if r == nil || client == "" || version == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.find(service, hash(client))
	if c.reportsOnly {
		c.missingAt = time.Now()
	}
	if c.version == 0 || !c.behindSince.IsZero() {
		r.changed[service] = true
	}
	c.version = version
}

// ownGroups describes this host's callers of a service. now is the store's time.
func (r *Roster) ownGroups(service string, weightsVersion uint64, info store.Info, now time.Time) []*statev1.WatcherGroup {
	type state struct {
		confirmed, missing, reportsOnly bool
		previews                        bool
		sinceMS                         int64
	}
	// Rounding keeps the record unchanged from one write to the next.
	skew := time.Until(now).Round(time.Second)
	clients := map[state][]uint32{}
	listeners := map[uint32]uint32{}
	r.mu.Lock()
	for id, c := range r.services[service] {
		if c.version == 0 {
			continue
		}
		lost := c.version > info.Kept && c.version < info.First // in a failover
		s := state{confirmed: c.version >= weightsVersion && !lost, missing: c.watches == 0, reportsOnly: c.reportsOnly, previews: c.previews}
		since := c.waitingSince(s.confirmed)
		if !since.IsZero() {
			s.sinceMS = later(since, r.availableAt).Add(skew).Truncate(time.Second).UnixMilli()
		}
		clients[s] = append(clients[s], id)
		if c.listener != 0 {
			listeners[id] = c.listener
		}
	}
	r.mu.Unlock()

	host, process := r.hosts.Self()
	var groups []*statev1.WatcherGroup
	for s := range clients {
		slices.Sort(clients[s])
		g := &statev1.WatcherGroup{Host: host, Process: process, Clients: clients[s], Missing: s.missing, ReportsOnly: s.reportsOnly, SinceMs: s.sinceMS}
		g.Listeners = listenersOf(g.Clients, listeners)
		if s.confirmed {
			g.WeightsVersion = weightsVersion
			g.StoreFirst = info.First
		}
		g.SupportsPreviews = s.previews
		groups = append(groups, g)
	}
	slices.SortFunc(groups, func(a, b *statev1.WatcherGroup) int { return slices.Compare(a.Clients, b.Clients) })
	return groups
}

// listenersOf returns the entries of all that belong to clients.
func listenersOf(clients []uint32, all map[uint32]uint32) map[uint32]uint32 {
	listeners := map[uint32]uint32{}
	for _, id := range clients {
		if listener, found := all[id]; found {
			listeners[id] = listener
		}
	}
	return listeners
}

// waitingSince notes whether the caller has confirmed the weights, and returns when it went
// missing or fell behind. That is zero if it is connected and up to date.
func (c *caller) waitingSince(confirmed bool) time.Time {
	if confirmed {
		c.behindSince = time.Time{}
	} else if c.behindSince.IsZero() {
		c.behindSince = time.Now()
	}
	missingFirst := c.behindSince.IsZero() || c.missingAt.Before(c.behindSince)
	if c.watches == 0 && missingFirst {
		return c.missingAt
	}
	return c.behindSince
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
