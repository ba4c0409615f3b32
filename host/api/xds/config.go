package xds

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A cluster is named SERVICE/VARIANT. These two cannot collide with a variant's name.
const (
	allVariants = "_all"  // of a service without weights
	noVariant   = "_none" // always empty: the destination of routes that fail
)

const maxWarnings = 20

// unplacedRoute is the name of a route, because gRPC has a constant message for a denied call.
const unplacedRoute = "denied: this caller's region is missing, undefined or contradicted by its address; " +
	"set it with dona xds bootstrap --region, or define it with dona region set"

// config is one snapshot version in terms that xDS can express. All streams share it.
type config struct {
	service   string
	version   uint64
	plan      *donav1.Plan
	byRegion  bool // the zones of the plan and of the eligible endpoints are regions
	weighted  bool
	eligible  map[string][]endpoint // by variant; never an empty list
	fallbacks []string              // variants with weight, heaviest first, then standby
	resorts   []resort              // the last resort, in order of preference
	routes    []route
	warnings  []string

	mu          sync.Mutex
	cache       map[resourceKey]resource
	cachedBytes int
}

type endpoint struct {
	address       netip.AddrPort
	variant, zone string
	weight        float64
	source        *donav1.Endpoint
}

// route matches a request that satisfies all of its header conditions.
type route struct {
	headers []header
	split   []share
	deny    bool
	name    string // for a client's configuration dump; may be empty
}

type share struct {
	variant string
	weight  uint32
}

func only(variant string) []share { return []share{{variant, 1}} }

// Warnings lists the parts of a snapshot that xDS clients do not follow.
func Warnings(s *donav1.ConfigSnapshot) []string {
	all := translate(s).warnings
	if n := len(all) - maxWarnings; n > 0 {
		return append(all[:maxWarnings], fmt.Sprintf("%d more warnings about xDS clients", n))
	}
	return all
}

func (c *config) warn(format string, args ...any) {
	c.warnings = append(c.warnings, "xDS clients "+fmt.Sprintf(format, args...))
}

// denyAll fails every call with PERMISSION_DENIED and reveals nothing about the service.
func denyAll(service string) *config {
	return &config{service: service, routes: []route{{split: only(noVariant), deny: true}}}
}

// translate mirrors the SDK's decision for a request without a unit.
func translate(s *donav1.ConfigSnapshot) *config {
	c := denyAll(s.Service)
	c.version, c.plan, c.weighted = s.Version, s.Plan, len(s.Weights) > 0
	if s.Boundaries.GetUnplaced() {
		c.routes[0].name = unplacedRoute
	}
	if regional := plan.ByRegion(s.Plan); regional != nil {
		c.plan, c.byRegion = regional, true
	}
	c.checkConnection(s)
	resident := c.addEndpoints(s)
	weights := c.addLastResort(s)
	if !resident && len(c.resorts) == 0 && len(s.GetResidency().GetAllowedRegions()) > 0 {
		return c
	}
	// This route also keeps clients subscribed to the empty cluster, so that a later
	// denial applies without a round trip.
	c.routes[0].headers = []header{{name: regionsHeader, operator: donav1.Condition_OPERATOR_EXISTS}}
	c.checkPlan()
	c.addFlags(s.Flags)
	c.routes = append(c.routes, route{split: c.addWeights(weights)})
	return c
}

// addEndpoints reports whether the residency policy left any endpoint.
func (c *config) addEndpoints(s *donav1.ConfigSnapshot) (resident bool) {
	c.eligible = map[string][]endpoint{}
	usable, named, resident := convert(s, c.plan, s.Endpoints)
	for _, e := range usable {
		if c.byRegion {
			e.source = proto.CloneOf(e.source)
			e.zone, e.source.Zone = e.source.Region, e.source.Region
		}
		c.eligible[e.variant] = append(c.eligible[e.variant], e)
	}
	if n := len(named); n > 0 {
		c.warn("skip endpoints registered with a DNS name (%d, including %s): register an IP address", n, strings.Join(named[:min(n, 3)], ", "))
	}
	return resident
}

// convert returns the endpoints that xDS clients can use, and the IDs of those that have
// a DNS name. resident reports whether the residency policy left any endpoint.
func convert(s *donav1.ConfigSnapshot, by *donav1.Plan, all []*donav1.Endpoint) (usable []endpoint, named []string, resident bool) {
	regions := s.GetResidency().GetAllowedRegions()
	for _, e := range all {
		if e.LbWeight == 0 || len(regions) > 0 && !slices.Contains(regions, e.Region) {
			continue
		}
		resident = true
		weight := float64(plan.WeightsOf(by, e))
		if weight == 0 || slices.Contains(s.QuarantinedVariants, e.Variant) || requiresMTLS(s.Connection, e) {
			continue
		}
		// Most clients reject the whole resource if it contains a DNS name.
		address, err := netip.ParseAddrPort(e.Address)
		if err != nil {
			named = append(named, e.Id)
			continue
		}
		address = netip.AddrPortFrom(address.Addr().Unmap(), address.Port())
		usable = append(usable, endpoint{address, e.Variant, e.Zone, weight, e})
	}
	return usable, named, resident
}

// addWeights returns the split for requests that no flag matches.
func (c *config) addWeights(weights []*donav1.VariantWeight) (split []share) {
	if !c.weighted {
		return only(allVariants)
	}
	exact := slices.ContainsFunc(weights, func(w *donav1.VariantWeight) bool { return w.BasisPoints > 0 })
	for _, w := range weights {
		s := share{w.Variant, w.Weight}
		if exact {
			s.weight = w.BasisPoints
		}
		if c.eligible[w.Variant] != nil && (s.weight > 0 || w.Standby) {
			split = append(split, s)
		}
	}
	if len(split) == 0 && len(c.resorts) > 0 { // every cluster ends with the last resort
		return only(slices.MaxFunc(weights, func(a, b *donav1.VariantWeight) int { return cmp.Compare(a.Weight, b.Weight) }).Variant)
	}
	if len(split) == 0 {
		return only(noVariant)
	}
	slices.SortStableFunc(split, func(a, b share) int { return cmp.Compare(b.weight, a.weight) })
	for _, s := range split {
		c.fallbacks = append(c.fallbacks, s.variant)
	}
	split[0].weight = max(split[0].weight, 1) // only standby variants may be left
	return slices.DeleteFunc(split, func(s share) bool { return s.weight == 0 })
}

// fallback returns the endpoints that serve a variant's traffic when it cannot.
func (c *config) fallback(variant string) (endpoints []endpoint) {
	if variant == noVariant {
		return nil
	}
	for _, other := range c.fallbacks {
		if other != variant {
			return c.eligible[other]
		}
	}
	if !c.weighted {
		for _, other := range slices.Sorted(maps.Keys(c.eligible)) {
			if other != variant {
				endpoints = append(endpoints, c.eligible[other]...)
			}
		}
	}
	return endpoints
}

// routedVariants lists the variants to which a route sends traffic.
func (c *config) routedVariants() (variants []string) {
	for _, r := range c.routes {
		for _, s := range r.split {
			if !slices.Contains(variants, s.variant) {
				variants = append(variants, s.variant)
			}
		}
	}
	return variants
}

func (c *config) clusterName(variant string) string { return c.service + "/" + variant }
