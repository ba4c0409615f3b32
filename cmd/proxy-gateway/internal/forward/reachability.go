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

// Sites have their own table, so that a wide crawl does not evict the proxies.
var (
	servedSites, servedRoutings, servedProxies lastServed

	servedSeed = maphash.MakeSeed()
)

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
	server  *Server
	tunnel  bool
	routing string
	site    target.Target
}

func (c *client) reachability() reachability {
	return reachability{server: c.s, tunnel: c.q.Connect, routing: c.routingName, site: c.q.Target}
}

// hash is the key of a routing's name or a proxy's ID.
func (r reachability) hash(name string) uint64 {
	return maphash.Comparable(servedSeed, reachability{server: r.server, tunnel: r.tunnel, routing: name})
}

// served records that the site has responded through a proxy.
func (r reachability) served(proxyID string, now time.Time) {
	seconds := uint32(now.Unix())
	servedSites.set(maphash.Comparable(servedSeed, r), seconds)
	servedRoutings.set(r.hash(r.routing), seconds)
	servedProxies.set(r.hash(proxyID), seconds)
}

// hasWorked reports whether a proxy has served a request since its last own failure.
func (r reachability) hasWorked(proxyID string) bool { return servedProxies.get(r.hash(proxyID)) != 0 }

func (r reachability) forget(proxyID string) { servedProxies.set(r.hash(proxyID), 0) }

// onlySiteFails reports whether the routing still serves other sites, and no longer this one.
func (r reachability) onlySiteFails(now time.Time) bool {
	routing := int64(servedRoutings.get(r.hash(r.routing)))
	site := int64(servedSites.get(maphash.Comparable(servedSeed, r)))
	return now.Unix()-routing <= routingWorksFor && routing-site >= siteSilentFor
}
