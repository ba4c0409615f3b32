package pool

import (
	"context"
	"slices"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/store"
)

// connections is what a worker can serve that did not say.
const connections = 1_000

// decideMost bounds what one look moves; the next one goes on.
const decideMost = 4_096

// Allocate assigns free proxies and begins the drains that are due. Each transaction
// validates what it moves; anything that changed meanwhile is left for the next call.
func (p *Pool) Allocate(ctx context.Context) error {
	var c *census
	if err := p.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		c, err = p.readCensus(tx)
		return err
	}); err != nil {
		return err
	}
	if c == nil {
		p.starved.update(nil, nil)
		return nil
	}
	// Read second, so that a proxy whose drain has just ended is not counted as owned.
	proxies, err := p.inventory.read(ctx)
	if err != nil {
		return err
	}
	p.shared.update(c, proxies)
	p.starved.update(c, proxies)
	upstreams := c.upstreams(proxies)
	if err := p.releaseHeld(ctx, c, proxies); err != nil {
		return err
	}
	assign, drain := ownership.Decide(c.workers, upstreams, decideMost)
	for some := range slices.Chunk(assign, batch) {
		if err := p.o.Store.Update(ctx, store.Hard, func(tx store.Tx) error { return p.assign(tx, some) }); err != nil {
			return err
		}
	}
	slices.SortStableFunc(drain, func(a, b ownership.Departure) int {
		if a.Worker != b.Worker {
			return compare(a.Worker, b.Worker)
		}
		return compare(a.Reason, b.Reason)
	})
	for len(drain) > 0 {
		n := 1
		for n < len(drain) && n < batch && drain[n].Worker == drain[0].Worker && drain[n].Reason == drain[0].Reason {
			n++
		}
		some := drain[:n]
		if err := p.o.Store.Update(ctx, store.Hard, func(tx store.Tx) error { return p.depart(tx, some) }); err != nil {
			return err
		}
		drain = drain[n:]
	}
	return nil
}

func compare(a, b string) int {
	switch {
	case a < b:
		return -1
	case a > b:
		return 1
	}
	return 0
}

// census is everything but the proxies that an allocation depends on.
type census struct {
	now      int64
	config   *poolconfig.Config
	names    []string // of upstreams
	workers  []ownership.Worker
	draining map[string]bool  // by proxy
	holders  map[string]*crew // workers that hold expired proxies
	wants    []*want
	sessions map[string]map[string]uint32 // sticky sessions, by worker and proxy

	unlimited []string // workers that ignore perSite
}

// readCensus returns nil if there is no configuration or no worker.
func (p *Pool) readCensus(tx store.ReadTx) (*census, error) {
	have, err := p.lookUp(tx)
	if err != nil || have == nil {
		return nil, err
	}
	crews, err := loadCrews(tx)
	if err != nil || len(crews) == 0 {
		return nil, err
	}
	c := &census{now: tx.Now().UnixMilli(), config: have.config, draining: map[string]bool{}, holders: map[string]*crew{}, sessions: map[string]map[string]uint32{}}
	if c.names, err = upstreamNames(tx, have); err != nil {
		return nil, err
	}
	c.unlimited = unlimitedWorkers(have, crews, c.now)
	var queries []store.ScanQuery
	for _, crew := range crews {
		queries = append(queries, store.ScanQuery{Index: heldIndex(crew.id), Limit: p.o.MaxCounters})
	}
	held, err := store.ScanMany(tx, queries...)
	if err != nil {
		return nil, err
	}
	for i, crew := range crews {
		w := p.capacity(have.times, crew, c.now)
		w.Slots = max(w.Slots-len(held[i]), 0) // expired proxies still appear in its reports
		if len(held[i]) > 0 {
			c.holders[crew.id] = crew
		}
		w.Draining = len(crew.drains.Tickets)
		c.workers = append(c.workers, w)
		c.sessions[crew.id] = sessionCounts(crew.runtime)
		for _, t := range crew.drains.Tickets {
			c.draining[t.ProxyId] = true
		}
	}
	short := make([]string, len(c.names))
	for i, name := range c.names {
		short[i] = shortfallKey(name)
	}
	if _, err := tx.GetMany(short...); err != nil {
		return nil, err
	}
	c.wants, err = loadWants(tx, c.names, c.now)
	return c, err
}

// upstreams classifies the proxies and subtracts the owned ones from their workers' slots.
func (c *census) upstreams(proxies stock) (upstreams []ownership.Upstream) {
	byID := map[string]*ownership.Worker{}
	for i := range c.workers {
		byID[c.workers[i].ID] = &c.workers[i]
	}
	// accept_socks4 is optional, so a third-party worker may not support that protocol.
	someLackSOCKS4 := slices.ContainsFunc(c.workers, func(w ownership.Worker) bool { return !w.SOCKS4 })
	routed := map[string]bool{}
	for i := range c.config.Routings {
		r := &c.config.Routings[i]
		for _, ref := range r.Upstreams {
			routed[ref.Name] = routed[ref.Name] || r.Enabled
		}
	}
	for _, name := range c.names {
		configured, ok := c.config.Upstream(name)
		if !ok { // as if it were disabled
			configured = &poolconfig.Upstream{Name: name}
		}
		idle, reserve := !configured.Enabled || configured.Shared || !routed[name], int(configured.ExtractReserve)
		rest := proxies[name]
		if someLackSOCKS4 && slices.ContainsFunc(rest, isSOCKS4) { // fewer workers divide these
			socks4 := slices.DeleteFunc(slices.Clone(rest), func(s *statev1.ProxyState) bool { return !isSOCKS4(s) })
			rest = slices.DeleteFunc(slices.Clone(rest), isSOCKS4)
			keep := min(reserve, len(socks4))
			upstreams = append(upstreams, c.supply(ownership.Upstream{Name: name, Idle: idle, Keep: keep, SOCKS4: true}, configured, socks4, byID))
			reserve -= keep
		}
		upstreams = append(upstreams, c.supply(ownership.Upstream{Name: name, Idle: idle, Keep: reserve}, configured, rest, byID))
	}
	takeFrom(upstreams, c.wants)
	return upstreams
}

// capacity is what a worker can take. One that has not reported lately, or refused its
// snapshot, takes nothing: what it is doing is not known.
func (p *Pool) capacity(t ownership.Times, c *crew, now int64) ownership.Worker {
	w := ownership.Worker{ID: c.id, Zone: c.worker.Zone, Slots: p.o.MaxCounters, SOCKS4: c.worker.AcceptSocks4}
	serves := int(min(c.worker.MaxConnections, 1<<20))
	if serves == 0 {
		serves = connections
	}
	fresh := c.runtime.SessionId == c.worker.SessionId && now < c.runtime.AcceptedMs+t.ReportTTL.Milliseconds()
	if !ownership.Live(t, c.worker, c.runtime, now) || !fresh || ownership.Shut(c.sent) {
		w.Silent = true
		return w
	}
	w.Leaving = c.runtime.Draining
	used := 0
	for _, counter := range ownership.Counters(c.runtime) {
		used += int(min(counter.Uses(), 1<<20))
	}
	w.Room = max(serves-used, 0)
	return w
}

// supply is what there is of one upstream, and takes what workers own of it off what
// they may still take, and of wants what is free, is being drained or could be.
func (c *census) supply(out ownership.Upstream, u *poolconfig.Upstream, proxies []*statev1.ProxyState, workers map[string]*ownership.Worker) ownership.Upstream {
	out.Owned, out.Unhealthy = map[string][]string{}, map[string][]string{}
	for _, proxy := range proxies {
		switch {
		case ownership.Free(proxy):
			if u.Enabled && !u.Shared && c.now < proxy.UsableMs {
				out.Free = append(out.Free, proxy.Id)
			}
		case proxy.Owner == "":
		case c.draining[proxy.Id]:
			out.Draining++
		case (u.Shared || deferred(proxy)) && (workers[proxy.Owner] == nil || !workers[proxy.Owner].Leaving): // not rebalanced
		default:
			out.Owned[proxy.Owner] = append(out.Owned[proxy.Owner], proxy.Id)
			if proxy.State == ownership.Unhealthy || proxy.State == ownership.Suspect && proxy.ReachesNoSite {
				out.Unhealthy[proxy.Owner] = append(out.Unhealthy[proxy.Owner], proxy.Id)
			}
		}
		if w := workers[proxy.Owner]; w != nil {
			w.Slots = max(w.Slots-1, 0)
		}
	}
	for worker, owned := range out.Owned {
		orderBySessions(owned, out.Unhealthy[worker], c.sessions[worker])
	}
	if u.Enabled && !u.Shared && len(c.wants) > 0 {
		keepWanted(&out, u.Labels, proxies, c.draining, workers, c.wants)
	}
	if !u.Enabled { // it is drained only from workers that leave or are full
		out.Keep = 0
	}
	return out
}

// assign gives free proxies to workers that still take some.
func (p *Pool) assign(tx store.Tx, some []ownership.Assignment) error {
	have, err := p.lookUp(tx)
	if err != nil || have == nil {
		return err
	}
	now := tx.Now().UnixMilli()
	keys := make([]string, 0, 5*len(some))
	var has []store.ScanQuery
	asked := map[string]bool{}
	for _, a := range some {
		keys = append(keys, proxyKey(a.Proxy))
		if asked[a.Worker] {
			continue
		}
		asked[a.Worker] = true
		keys = append(keys, crewKeys(a.Worker)...)
		for _, index := range []string{ownedIndex(a.Worker), heldIndex(a.Worker)} {
			has = append(has, store.ScanQuery{Index: index, Limit: p.o.MaxCounters})
		}
	}
	_, err = tx.GetMany(keys...)
	if _, failed := store.ScanMany(tx, has...); err == nil { // in the same round trip
		err = failed
	}
	if err != nil {
		return err
	}
	// Every assignment moves the epoch, so that no two of them count at the same time.
	takes := map[string]int{}
	for _, a := range some {
		if _, known := takes[a.Worker]; known {
			continue
		}
		c, err := loadCrew(tx, a.Worker)
		if err != nil {
			return err
		}
		if takes[a.Worker], err = p.slots(tx, have, c, now); err != nil {
			return err
		}
	}
	moved := map[string]bool{}
	for _, a := range some {
		proxy, err := loadProxy(tx, a.Proxy)
		if err != nil {
			return err
		}
		if proxy == nil || takes[a.Worker] <= 0 {
			continue
		}
		old := clone(proxy)
		if !ownership.Assign(proxy, a.Worker, now) {
			continue
		}
		if err := saveProxy(tx, old, proxy); err != nil {
			return err
		}
		moved[a.Worker] = true
		takes[a.Worker]--
	}
	if len(moved) == 0 {
		return nil
	}
	if _, err := nextEpoch(tx); err != nil {
		return err
	}
	for worker := range moved {
		if err := touch(tx, worker); err != nil {
			return err
		}
	}
	return nil
}

// slots is how many proxies a worker may still be given.
func (p *Pool) slots(tx store.ReadTx, have *published, c *crew, now int64) (int, error) {
	w := p.capacity(have.times, c, now)
	if !c.known || w.Leaving || w.Room == 0 {
		return 0, nil
	}
	owned, err := tx.Scan(ownedIndex(c.id), 0, 0, p.o.MaxCounters)
	if err != nil {
		return 0, err
	}
	held, err := tx.Scan(heldIndex(c.id), 0, 0, p.o.MaxCounters)
	return max(p.o.MaxCounters-len(owned)-len(held), 0), err // another host may have given it more
}

// depart begins drains of one worker's proxies.
func (p *Pool) depart(tx store.Tx, some []ownership.Departure) error {
	c, err := loadCrew(tx, some[0].Worker)
	if err != nil || !c.known {
		return err
	}
	entries := make([]store.Entry, len(some))
	for i, d := range some {
		entries[i].Member = d.Proxy
	}
	proxies, err := loadProxies(tx, entries)
	if err != nil {
		return err
	}
	proxies = slices.DeleteFunc(proxies, func(s *statev1.ProxyState) bool {
		_, found := ownership.Ticket(c.drains, s.Id)
		return found || s.Owner != c.id
	})
	if len(proxies) == 0 {
		return nil
	}
	_, err = p.drain(tx, c, proxies, some[0].Reason, p.actor)
	return err
}
