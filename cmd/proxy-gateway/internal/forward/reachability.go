package forward

import (
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/sdk/worker/target"
)

// One failed request cannot show whether its site is down or the proxies are broken. The
// requests that were served around it can.
const (
	routingWorksFor = 60 // seconds after it last served a request
	// So many seconds before that, the site must have stopped. In an outage of the pool, all
	// sites stop together.
	siteSilentFor = 10
)

// lastServed remembers when keys were last served. It has a fixed size and no lock, because
// every request writes to it. A key may evict another.
type lastServed [1 << 16]atomic.Uint64 // the upper half of the key's hash, then Unix seconds

// servedTables has a table for sites alone, so that a wide crawl does not evict the proxies.
type servedTables struct{ sites, routings, proxies lastServed }

func (t *lastServed) set(hash uint64, seconds uint32) {
	slot, entry := &t[uint16(hash)], hash>>32<<32|uint64(seconds)
	if slot.Load() != entry {
		slot.Store(entry)
	}
}

// get returns 0 for an unknown key.
func (t *lastServed) get(hash uint64) (seconds uint32) {
	if entry := t[uint16(hash)].Load(); entry>>32 == hash>>32 {
		return uint32(entry)
	}
	return 0
}

// reachability is one request's view of the tables. Tunnels are apart, because proxies can
// fail them and still serve plain requests.
type reachability struct {
	tables  *servedTables
	tunnel  bool
	routing string
	site    target.Target
}

func (c *client) reachability() reachability {
	return reachability{tables: &c.s.served, tunnel: c.q.Connect, routing: c.routingName, site: c.q.Target}
}

// hash is the key of a routing's name or a proxy's ID.
func (r reachability) hash(name string) uint64 {
	return maphash.Comparable(pageSeed, reachability{tunnel: r.tunnel, routing: name})
}

// served records that the site has responded through a proxy.
func (r reachability) served(proxyID string, now time.Time) {
	seconds := uint32(now.Unix())
	r.tables.sites.set(maphash.Comparable(pageSeed, r), seconds)
	r.tables.routings.set(r.hash(r.routing), seconds)
	r.tables.proxies.set(r.hash(proxyID), seconds)
}

// hasWorked reports whether a proxy has served a request since its last own failure.
func (r reachability) hasWorked(proxyID string) bool {
	return r.tables.proxies.get(r.hash(proxyID)) != 0
}

func (r reachability) forget(proxyID string) { r.tables.proxies.set(r.hash(proxyID), 0) }

// onlySiteFails reports whether the routing still serves other sites, and no longer this one.
func (r reachability) onlySiteFails(now time.Time) bool {
	routing := int64(r.tables.routings.get(r.hash(r.routing)))
	site := int64(r.tables.sites.get(maphash.Comparable(pageSeed, r)))
	return now.Unix()-routing <= routingWorksFor && routing-site >= siteSilentFor
}

// siteFlaps reports whether the site has just served another request of the routing.
func (r reachability) siteFlaps(now time.Time) bool {
	return now.Unix()-int64(r.tables.sites.get(maphash.Comparable(pageSeed, r))) < siteSilentFor
}
