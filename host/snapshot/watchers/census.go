package watchers

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func key(service string) string { return "watchers/" + service }

// Delete removes the record of a service.
func Delete(tx store.Tx, service string) error { return tx.Delete(key(service)) }

// Unconfirmed counts the callers on all hosts that may still route by earlier weights, unless
// they have been waited for long enough.
func (r *Roster) Unconfirmed(tx store.ReadTx, service string) (int, error) {
	return r.awaited(tx, service, func(g group) bool { return g.confirmed })
}

// Missing counts the callers that have lost their watch and are not back on any host, unless
// they have been waited for long enough.
func (r *Roster) Missing(tx store.ReadTx, service string) (int, error) {
	return r.awaited(tx, service, func(g group) bool { return g.connected })
}

// awaited counts the callers that are in no ready group. A caller that has moved to another
// host can be in several groups.
func (r *Roster) awaited(tx store.ReadTx, service string, ready func(group) bool) (int, error) {
	if r == nil {
		return 0, nil
	}
	c, err := r.census(tx, service)
	if err != nil {
		return 0, err
	}
	awaited := map[uint32]bool{}
	for _, g := range c.groups {
		if ready(g) || g.expired || g.ReportsOnly {
			continue
		}
		for _, id := range g.Clients {
			if !c.has(id, ready) && !c.replaced(g, id) {
				awaited[id] = true
			}
		}
	}
	return len(awaited), nil
}

// census is the state of a service's callers on all hosts.
type census struct {
	stored    *statev1.Watchers
	groups    []group         // those of this process are from memory, and so are never outdated
	listening map[uint32]bool // the listeners of connected proxies
}

type group struct {
	*statev1.WatcherGroup
	own       bool // of this process
	running   bool // its process is running
	connected bool
	confirmed bool
	expired   bool // it has been missing or behind for MaxWait
}

// has reports whether a client is in a matching group.
func (c census) has(id uint32, match func(group) bool) bool {
	return slices.ContainsFunc(c.groups, func(g group) bool {
		_, found := slices.BinarySearch(g.Clients, id)
		return found && match(g)
	})
}

// replaced reports whether a client is missing, and a connected proxy now has its listener.
func (c census) replaced(g group, id uint32) bool {
	return !g.connected && c.listening[g.Listeners[id]]
}

func (r *Roster) census(tx store.ReadTx, service string) (census, error) {
	c := census{stored: new(statev1.Watchers), listening: map[uint32]bool{}}
	_, loadErr := store.Load(tx, key(service), c.stored)
	if errors.Is(loadErr, store.ErrDamaged) { // the hosts write their groups again
		c.stored = new(statev1.Watchers)
		loadErr = nil
	}
	_, weightsVersion, weightsErr := r.plane.Weights(tx, service)
	if errors.Is(weightsErr, store.ErrDamaged) { // a drain must work without them
		weightsErr = nil
	}
	if err := cmp.Or(loadErr, weightsErr); err != nil {
		return c, err
	}
	info := r.store.Info()
	now := tx.Now()
	r.mu.Lock()
	availableFor := time.Since(r.availableAt)
	r.mu.Unlock()

	add := func(g group, since time.Time) {
		g.connected = g.running && !g.Missing
		// After a failover, the callers of a shared store may have weights that it has lost.
		sameHistory := g.StoreFirst == info.First || info.Backend == "embedded"
		g.confirmed = weightsVersion == 0 || g.WeightsVersion >= weightsVersion && sameHistory
		g.expired = !since.IsZero() && now.Sub(since) >= MaxWait
		c.groups = append(c.groups, g)
		if g.connected {
			for _, listener := range g.Listeners {
				c.listening[listener] = true
			}
		}
	}
	for _, g := range r.ownGroups(service, weightsVersion, info, now) {
		add(group{WatcherGroup: g, own: true, running: true}, sinceOf(g))
	}
	_, self := r.hosts.Self()
	for _, g := range c.stored.Groups {
		if g.Process == self {
			continue
		}
		running, lastSeen, err := r.hosts.Running(tx, g.Host, g.Process)
		if err != nil {
			return c, err
		}
		since := sinceOf(g)
		if !running && !g.Missing { // these callers could not reconnect before a host was back
			since = later(later(since, lastSeen), now.Add(-availableFor))
		}
		add(group{WatcherGroup: g, running: running}, since)
	}
	return c, nil
}

func sinceOf(g *statev1.WatcherGroup) time.Time {
	if g.SinceMs == 0 {
		return time.Time{}
	}
	return time.UnixMilli(g.SinceMs)
}
