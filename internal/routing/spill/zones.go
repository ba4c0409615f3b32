package spill

import (
	"cmp"
	"maps"
	"math"
	"slices"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	whole = 10_000 // the shares of one caller zone add up to about this
	// assumedCalls successful calls are added to what each zone reported, so that a
	// few calls, or none, move little traffic.
	assumedCalls = 10
	// A zone is healthy down to this fraction of the best zone's success rate.
	healthyRatio = 0.9
	// minHealth keeps some calls in a failing zone, which show when it has recovered.
	minHealth = 0.05
)

// demandShares returns each caller zone's fraction of the service's calls. Callers without a
// zone are under "".
func demandShares(req *pluginv1.CompileRequest) map[string]float64 {
	demand := map[string]float64{}
	var served, zoned, total float64
	for _, c := range req.GetCandidates() {
		served += float64(c.Requests)
		demand[c.Group] = assumedCalls
	}
	for zone, requests := range req.GetCallerZones() {
		zoned += float64(requests)
		demand[zone] += float64(requests)
	}
	demand[""] = max(served-zoned, 0)
	for _, requests := range demand {
		total += requests
	}
	for zone := range demand {
		demand[zone] /= max(total, 1)
	}
	return demand
}

// zone describes the endpoints in one zone. kept and room are fractions of all calls.
type zone struct {
	name                   string
	size, requests, errors float64
	health                 float64 // minHealth to 1
	kept                   float64 // calls of its own callers that it serves
	room                   float64 // what it can serve besides
}

func (z *zone) successRate() float64 { return 1 - z.errors/(z.requests+assumedCalls) }

type zones []*zone

// newZones works out how much each zone can serve. It uses the utilization of all
// endpoints together, which spilling does not change. A zone's own utilization would
// make the plan oscillate.
func newZones(config Options, endpoints []*pluginv1.Candidate, demand map[string]float64) zones {
	sized := !slices.ContainsFunc(endpoints, func(c *pluginv1.Candidate) bool { return c.Capacity == 0 })
	measured := !slices.ContainsFunc(endpoints, func(c *pluginv1.Candidate) bool { return c.Requests > 0 && c.Utilization == 0 })
	byName := map[string]*zone{}
	var load, best, size float64
	for _, c := range endpoints {
		z := byName[c.Group]
		if z == nil {
			z = &zone{name: c.Group}
			byName[c.Group] = z
		}
		z.requests += float64(c.Requests)
		z.errors += float64(c.Requests) * c.ErrorRate
		if sized {
			z.size += float64(c.Capacity)
			load += c.Utilization * float64(c.Capacity)
			if c.Utilization == 1 { // utilization does not show an overload
				load += max(float64(c.Active)-float64(c.Capacity), 0)
			}
		} else {
			z.size++
			load += c.Utilization
		}
	}
	all := slices.SortedFunc(maps.Values(byName), func(a, b *zone) int { return cmp.Compare(a.name, b.name) })
	for _, z := range all {
		best = max(best, z.successRate())
	}
	for _, z := range all {
		z.health = min(max(z.successRate()/best/healthyRatio, minHealth), 1)
		z.size *= z.health
		size += z.size
	}
	skew := cmp.Or(config.MaxSkew, 2)
	if measured && load > 0 {
		skew = max(cmp.Or(config.MaxUtilization, 0.8)*size/load, 1)
	}
	for _, z := range all {
		limit := (skew - demand[""]) * z.size / size // callers without a zone use all zones
		if z.name != "" {
			z.kept = min(demand[z.name]*z.health, limit)
		}
		z.room = limit - z.kept + z.size/size/1000 // if all are full, their size decides
	}
	return all
}

// shares divides the calls of a caller zone. The other zones get what its own does not
// keep, in proportion to their room.
func (all zones) shares(caller string, demand float64) map[string]uint32 {
	var local, room float64
	for _, z := range all {
		if z.name == caller {
			local = z.kept / demand
		} else {
			room += z.room
		}
	}
	shares := map[string]uint32{}
	for _, z := range all {
		share := (1 - local) * z.room / room
		if len(all) == 1 {
			share = 1
		} else if z.name == caller {
			share = local
		}
		if points := math.Round(share * whole); points >= 1 {
			shares[z.name] = uint32(points)
		}
	}
	return shares
}
