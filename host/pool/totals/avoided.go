package totals

import (
	"cmp"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Bans and ejections are spread over a fixed number of records, so that one change rewrites few.
const (
	shards        = 256
	maxShardBytes = 12 << 10 // about 128 entries; all shards fit in one transaction
	maxPerProxy   = 64
	maxAvoidance  = 24 * time.Hour

	kindBan      = controlplanev1.Avoidance_KIND_BAN
	kindEjection = controlplanev1.Avoidance_KIND_EJECTION
)

var allShards = func() (keys []string) {
	for i := range shards {
		keys = append(keys, "pool/avoided/"+strconv.Itoa(i))
	}
	return keys
}()

// AvoidedKey names the record that has a proxy's bans and ejections.
func AvoidedKey(proxyID string) string {
	h := fnv.New32a()
	_, _ = h.Write([]byte(proxyID)) // never fails
	return allShards[h.Sum32()%shards]
}

// scope identifies a ban or ejection. A later one replaces an earlier one of the same scope.
type scope struct {
	proxyID               string
	kind                  controlplanev1.Avoidance_Kind
	routing, site, client string
}

func scopeOf(e *statev1.AvoidedProxy) scope {
	s := scope{e.ProxyId, e.Kind, e.Routing, e.Site, e.Client}
	if e.WholeRouting {
		s.site = ""
	}
	return s
}

// change starts or ends a ban or ejection.
type change struct {
	scope
	wholeRouting bool
	reason       string
	duration     time.Duration // 0 = it has ended
}

func appendChanges(changes []change, o *controlplanev1.Outcome, site, client string) []change {
	if o.ProxyId == "" {
		return changes
	}
	duration := min(time.Duration(o.EjectedMs)*time.Millisecond, maxAvoidance)
	ejection := scope{proxyID: o.ProxyId, kind: kindEjection}
	switch o.Verdict {
	case controlplanev1.Outcome_VERDICT_BANNED:
		ban := scope{proxyID: o.ProxyId, kind: kindBan, routing: o.Routing, site: site}
		if o.ClientBan {
			ban.client = client
		}
		changes = append(changes, change{scope: ban, wholeRouting: !o.SiteBan, reason: reasonOf(o), duration: duration})
	case controlplanev1.Outcome_VERDICT_EJECTED:
		changes = append(changes, change{scope: ejection, reason: reasonOf(o), duration: duration})
	case controlplanev1.Outcome_VERDICT_RESTORED:
		changes = append(changes, change{scope: ejection})
	}
	return changes
}

func byShard(changes []change) map[string][]change {
	grouped := map[string][]change{}
	for _, c := range changes {
		key := AvoidedKey(c.proxyID)
		grouped[key] = append(grouped[key], c)
	}
	return grouped
}

func shardKeys(changes []change) []string { return slices.Collect(maps.Keys(byShard(changes))) }

// applyChanges stores the changes. They count from now, because workers' clocks may be wrong.
func applyChanges(tx store.Tx, changes []change) error {
	now := tx.Now()
	for key, changes := range byShard(changes) {
		shard := new(statev1.AvoidedProxies)
		if err := corruption.LoadOrEmpty(tx, key, shard); err != nil {
			return err
		}
		for _, c := range changes {
			shard.Entries = append(shard.Entries, &statev1.AvoidedProxy{
				ProxyId: c.proxyID, Kind: c.kind, Routing: c.routing, Site: c.site, WholeRouting: c.wholeRouting, Client: c.client,
				Reason: c.reason, UntilMs: now.Add(c.duration).UnixMilli(),
			})
		}
		shard.Entries = withinLimits(inEffect(lastOfEachScope(shard.Entries), now.UnixMilli()))
		if err := store.Save(tx, key, shard); err != nil {
			return err
		}
	}
	return nil
}

func inEffect(entries []*statev1.AvoidedProxy, nowMs int64) []*statev1.AvoidedProxy {
	return slices.DeleteFunc(entries, func(e *statev1.AvoidedProxy) bool { return e.UntilMs <= nowMs })
}

func lastOfEachScope(entries []*statev1.AvoidedProxy) []*statev1.AvoidedProxy {
	last := make(map[scope]*statev1.AvoidedProxy, len(entries))
	for _, e := range entries {
		// Without names, the bans of all sites share a scope. A short one must not end a long one.
		if e.Site != hidden || e.UntilMs >= last[scopeOf(e)].GetUntilMs() {
			last[scopeOf(e)] = e
		}
	}
	return slices.DeleteFunc(entries, func(e *statev1.AvoidedProxy) bool { return last[scopeOf(e)] != e })
}

// withinLimits keeps the latest entry of each proxy, then the one before it, and so on while there
// is room. So as many proxies as possible stay marked.
func withinLimits(entries []*statev1.AvoidedProxy) []*statev1.AvoidedProxy {
	var rounds [maxPerProxy][]int
	perProxy := map[string]int{}
	for i, e := range slices.Backward(entries) {
		if n := perProxy[e.ProxyId]; n < maxPerProxy {
			rounds[n] = append(rounds[n], i)
			perProxy[e.ProxyId]++
		}
	}
	keep, size := make([]bool, len(entries)), 0
	for _, i := range slices.Concat(rounds[:]...) {
		if size += proto.Size(entries[i]); size > maxShardBytes {
			break
		}
		keep[i] = true
	}
	var kept []*statev1.AvoidedProxy
	for i, e := range entries {
		if keep[i] {
			kept = append(kept, e)
		}
	}
	return kept
}

// Avoided has the bans and ejections that are in effect, by proxy ID.
type Avoided map[string][]*statev1.AvoidedProxy

// LoadAvoided returns at least the entries of the given proxies.
func LoadAvoided(tx store.ReadTx, proxies []*statev1.ProxyState) (Avoided, error) {
	keys := make([]string, len(proxies))
	for i, p := range proxies {
		keys[i] = AvoidedKey(p.Id)
	}
	slices.Sort(keys)
	return loadShards(tx, slices.Compact(keys))
}

// LoadAllAvoided returns the entries of all proxies.
func LoadAllAvoided(tx store.ReadTx) (Avoided, error) { return loadShards(tx, allShards) }

func loadShards(tx store.ReadTx, keys []string) (Avoided, error) {
	records, err := tx.GetMany(keys...)
	if err != nil {
		return nil, err
	}
	all := Avoided{}
	for i, record := range records {
		var shard statev1.AvoidedProxies
		if store.Parse(keys[i], record, &shard) != nil {
			continue
		}
		for _, e := range inEffect(shard.Entries, tx.Now().UnixMilli()) {
			all[e.ProxyId] = append(all[e.ProxyId], e)
		}
	}
	return all, nil
}

// Bans counts a proxy's bans in a routing.
func (a Avoided) Bans(proxyID, routing string) (n int) {
	for _, e := range a[proxyID] {
		if e.Kind == kindBan && e.Routing == routing {
			n++
		}
	}
	return n
}

// Ejected reports whether a gateway has ejected a proxy.
func (a Avoided) Ejected(proxyID string) bool {
	return slices.ContainsFunc(a[proxyID], func(e *statev1.AvoidedProxy) bool { return e.Kind == kindEjection })
}

// Suspends reports whether an ejection or a ban keeps all of a routing's requests from a proxy.
func (a Avoided) Suspends(proxyID, routing string) bool {
	return slices.ContainsFunc(a[proxyID], func(e *statev1.AvoidedProxy) bool {
		coversRouting := e.WholeRouting && e.Routing == routing && e.Client == ""
		return e.Kind == kindEjection || coversRouting
	})
}

// Sites lists the sites that have banned a proxy.
func (a Avoided) Sites(proxyID string) (sites []string) {
	for _, e := range a[proxyID] {
		if e.Kind == kindBan && !slices.Contains(sites, e.Site) {
			sites = append(sites, e.Site)
		}
	}
	return sites
}

// Describe returns a proxy's entries, the one that ends last first.
func (a Avoided) Describe(proxyID string) (all []*controlplanev1.Avoidance) {
	for _, e := range a[proxyID] {
		all = append(all, describe(e))
	}
	slices.SortStableFunc(all, func(a, b *controlplanev1.Avoidance) int {
		return cmp.Or(b.Until.AsTime().Compare(a.Until.AsTime()), cmp.Compare(a.Site, b.Site))
	})
	return all
}

func describe(e *statev1.AvoidedProxy) *controlplanev1.Avoidance {
	return &controlplanev1.Avoidance{
		Kind: e.Kind, Routing: e.Routing, Site: e.Site, WholeRouting: e.WholeRouting, Client: e.Client, Reason: e.Reason,
		Until: timestamppb.New(time.UnixMilli(e.UntilMs)),
	}
}
