package boundaries

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// maxListed limits each list of a RegionChange.
const maxListed = 200

// usage is who depends on one service.
type usage struct {
	callers []callerledger.Connected
	ingress service.IngressGroup
}

// addEffect lists what a change would take out of service, and the callers that it would release.
func (e Editor) addEffect(ctx context.Context, p plan, reply *donav1.RegionChange) error {
	var used map[string]usage
	var clients []callerledger.Connected
	if err := e.Store.View(ctx, func(tx store.ReadTx) (err error) {
		if clients, err = callerledger.ListConnected(tx); err != nil {
			return err
		}
		used, err = e.readUsage(tx, clients, p.after.HasNetworks())
		return err
	}); err != nil {
		return err
	}
	reply.ReleasedCallers = truncate(p.releasedCallers(clients), &reply.Omitted)
	proxies := slices.DeleteFunc(clients, func(client callerledger.Connected) bool { return !client.Ingress })
	for _, name := range slices.Sorted(maps.Keys(used)) {
		c := comparison{plan: p, programs: map[*service.Snapshot]*decide.Program{}}
		err := e.Store.View(ctx, func(tx store.ReadTx) (err error) {
			if c.now, err = e.Plane.Build(tx, name, nil); err != nil {
				return err
			}
			c.then, err = e.Plane.Build(p.after.Preview(tx), name, nil)
			return err
		})
		if err != nil {
			if corruption.Ignore(err) != nil {
				return err
			}
			continue // its callers keep their snapshots either way
		}
		reply.LostServices = append(reply.LostServices, c.lostServices(used[name].callers)...)
		reply.LostIngresses = append(reply.LostIngresses, c.lostIngresses(used[name].ingress, proxies)...)
		reply.ExcludedEndpoints = append(reply.ExcludedEndpoints, c.excludedEndpoints()...)
	}
	reply.LostServices = truncate(reply.LostServices, &reply.Omitted)
	reply.LostIngresses = truncate(reply.LostIngresses, &reply.Omitted)
	reply.ExcludedEndpoints = truncate(reply.ExcludedEndpoints, &reply.Omitted)
	return nil
}

func truncate[T any](items []T, omitted *uint32) []T {
	n := min(len(items), maxListed)
	*omitted += uint32(len(items) - n)
	return items[:n]
}

// readUsage returns the services that have callers or ingress rules or, with all, every service.
func (e Editor) readUsage(tx store.ReadTx, clients []callerledger.Connected, all bool) (map[string]usage, error) {
	used := map[string]usage{}
	if all {
		names, err := e.Plane.Services(tx)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			used[name] = usage{}
		}
	}
	groups, err := e.Plane.AllIngresses(tx)
	if err != nil {
		return nil, err
	}
	for _, group := range groups {
		if len(group.Rules) > 0 {
			used[group.Rules[0].Service] = usage{ingress: group}
		}
	}
	for _, client := range clients {
		if client.Ingress {
			continue
		}
		for _, name := range client.Services {
			used[name] = usage{append(used[name].callers, client), used[name].ingress}
		}
	}
	return used, nil
}

// comparison has a service's snapshots without and with the change.
type comparison struct {
	plan
	now, then *service.Snapshot
	programs  map[*service.Snapshot]*decide.Program
}

// How well a caller is served, from worst to best.
const (
	notServed = iota
	servedAsLastResort
	served
)

// serves decides a request as the SDK would.
func (c comparison) serves(s *service.Snapshot, ingressRegions []string) int {
	program, compiled := c.programs[s]
	if !compiled {
		program, _ = decide.Compile(s.Config, nil) // nil if callers reject the snapshot too
		c.programs[s] = program
	}
	if program == nil {
		return notServed
	}
	switch result := program.Decide(&decide.Request{IngressRegions: ingressRegions}); {
	case result.Err != nil:
		return notServed
	case result.Kind == decide.KindLastResort:
		return servedAsLastResort
	}
	return served
}

func (c comparison) loses(origin callerledger.Origin, ingressRegions []string) bool {
	now, then := c.now.ForCaller(origin.Region, origin.IP), c.then.ForCaller(origin.Region, origin.IP)
	return c.serves(then, ingressRegions) < c.serves(now, ingressRegions)
}

func (c comparison) lostServices(callers []callerledger.Connected) (lost []*donav1.LostService) {
	type group struct {
		caller, region, boundary string
		unplaced                 bool
	}
	instances := map[group]uint32{}
	for _, caller := range callers {
		if c.loses(caller.Origin, nil) {
			place := caller.Place(c.after)
			instances[group{caller.Service, place.Region, place.Boundary, place.Unplaced}]++
		}
	}
	for g, n := range instances {
		lost = append(lost, &donav1.LostService{Service: c.now.Config.Service, Caller: g.caller, CallerRegion: g.region, Boundary: g.boundary, Unplaced: g.unplaced, Instances: n})
	}
	slices.SortFunc(lost, func(a, b *donav1.LostService) int {
		return cmp.Or(cmp.Compare(a.Caller, b.Caller), cmp.Compare(a.CallerRegion, b.CallerRegion), cmp.Compare(a.Boundary, b.Boundary))
	})
	return lost
}

// lostIngresses also considers a proxy outside every boundary, since none may be running now.
func (c comparison) lostIngresses(group service.IngressGroup, proxies []callerledger.Connected) (lost []*donav1.Ingress) {
	for _, rule := range group.Rules {
		affected := func(proxy callerledger.Connected) bool {
			return group.Access.MayWatch(proxy.Service, proxy.Region) && c.loses(proxy.Origin, rule.AllowedRegions)
		}
		lostOutside := c.serves(c.then, rule.AllowedRegions) < c.serves(c.now, rule.AllowedRegions)
		if lostOutside || slices.ContainsFunc(proxies, affected) {
			lost = append(lost, rule)
		}
	}
	return lost
}

func (c comparison) excludedEndpoints() (excluded []*donav1.ExcludedEndpoint) {
	config := c.now.Config
	endpoints := map[string]*donav1.Endpoint{}
	for _, spare := range config.LastResort.GetEndpoints() {
		endpoints[spare.Endpoint.Id] = spare.Endpoint
	}
	for _, e := range config.Endpoints {
		endpoints[e.Id] = e
	}
	for _, id := range slices.Sorted(maps.Keys(endpoints)) {
		if e := endpoints[id]; c.after.Excludes(e) {
			excluded = append(excluded, &donav1.ExcludedEndpoint{Service: config.Service, Endpoint: e, AddressRegions: c.after.Containing(regions.IP(e.Address))})
		}
	}
	return excluded
}
