package worker

import (
	"cmp"
	"slices"
	"sync"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// Clients choose the labels, so a View's cache of narrowed routings needs a limit. Each costs
// partOverhead plus its number of proxies. A full cache is emptied, which only restarts rotations.
const (
	maxPartsCost = 1 << 17
	partOverhead = 16
)

// parts caches the narrowed routings of a View.
type parts struct {
	previous map[partKey]tiers // of the View before, whose rotations continue; read-only

	mu    sync.RWMutex
	byKey map[partKey]*Routing
	cost  int
}

type partKey struct {
	routing, selector string
	sharedOnly        bool
}

// Whole returns the routing before a request's labels narrowed it.
func (r *Routing) Whole() *Routing { return cmp.Or(r.whole, r) }

// with narrows a whole routing, which may be nil, to the proxies that have a request's labels.
func (r *Routing) with(labels []Label) *Routing {
	if r == nil || len(labels) == 0 {
		return r
	}
	return r.narrow(newSelector(labels))
}

// narrow returns the part of a whole routing that a selector allows.
func (r *Routing) narrow(s selector) *Routing {
	if s.id == "" {
		return r
	}
	cache, key := &r.view.parts, partKey{r.Name, s.id, r.sharedOnly}
	cache.mu.RLock()
	part := cache.byKey[key]
	cache.mu.RUnlock()
	if part != nil {
		return part
	}
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if part = cache.byKey[key]; part != nil {
		return part
	}
	part = r.newPart(s, cache.previous[key])
	cost := partOverhead + len(part.healthy.proxies) + len(part.suspect.proxies)
	if cache.byKey == nil || cache.cost+cost > maxPartsCost {
		cache.byKey, cache.cost = map[partKey]*Routing{}, 0
	}
	cache.byKey[key] = part
	cache.cost += cost
	return part
}

func (r *Routing) newPart(s selector, old tiers) *Routing {
	part := *r
	part.whole, part.selector, part.inGrace = r, s, nil
	if r.OnUnavailable == controlplanev1.OnUnavailable_ON_UNAVAILABLE_DIRECT { // the worker's own address has no labels
		part.OnUnavailable = controlplanev1.OnUnavailable_ON_UNAVAILABLE_FAIL
	}
	index := r.view.indexed()
	// While a routing has never had a proxy, nothing shows that the labels are wrong.
	part.UnknownLabels = slices.ContainsFunc(r.upstreams, func(u *controlplanev1.UpstreamRef) bool { return index.upstreams[u.GetName()] })
	var proxies []*Proxy
	for _, set := range index.find(s) {
		if !r.usesUpstream(set.upstream) {
			continue
		}
		part.UnknownLabels = false
		if set.proxy != nil && (!r.sharedOnly || r.view.UsableInGrace(set.proxy.ID)) {
			proxies = append(proxies, set.proxy)
		}
	}
	slices.SortFunc(proxies, func(a, b *Proxy) int { return cmp.Compare(a.ID, b.ID) })
	if err := part.fill(proxies, &old); err != nil { // the whole routing has already accepted the plan
		part.tiers = tiers{}
	}
	return &part
}

// rotations returns the tiers of the cached routings. Unlike the routings, they do not retain the View.
func (p *parts) rotations() map[partKey]tiers {
	p.mu.RLock()
	defer p.mu.RUnlock()
	all := map[partKey]tiers{}
	for key, part := range p.byKey {
		if !part.Empty() {
			all[key] = part.tiers
		}
	}
	return all
}
