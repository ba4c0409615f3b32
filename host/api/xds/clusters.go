package xds

import (
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	wrrv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/load_balancing_policies/wrr_locality/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Load reports identify only a cluster and a locality, so localities are labels, not
// places. The sub-zone is the variant that serves, and the region is one of these.
const (
	directLocality   = "direct"
	failoverLocality = "failover" // used only if the cluster's own variant is unreachable
)

// heaviestWeight is the weight of the heaviest endpoint of a priority.
const heaviestWeight = 1000

// hashHeader returns the metadata key to hash, or "" if the plan does not hash.
func (c *config) hashHeader() string {
	switch {
	case c.plan.GetAlgorithm() != donav1.Algorithm_ALGORITHM_CONSISTENT_HASH:
		return ""
	case c.plan.GetHash().GetSource() == donav1.HashPolicy_SOURCE_UNIT:
		return unitHeader
	}
	return headerName(c.plan.GetHash().GetName())
}

func (c *config) checkPlan() {
	switch algorithm := c.plan.GetAlgorithm(); {
	case algorithm == donav1.Algorithm_ALGORITHM_PEAK_EWMA:
		c.warn("balance by active requests only: xDS has no peak EWMA")
	case c.hashHeader() != "":
		c.warn("hash the %s metadata differently from the SDK and without a load bound; grpcio before 1.83 uses round robin", c.hashHeader())
	case algorithm == donav1.Algorithm_ALGORITHM_CONSISTENT_HASH:
		c.warn("use round robin: the hash attribute cannot be a gRPC metadata key")
	}
}

func (c *config) cluster(name string, ring bool) *clusterv3.Cluster {
	out := &clusterv3.Cluster{
		Name:                 name,
		ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: clusterv3.Cluster_EDS},
		EdsClusterConfig:     &clusterv3.Cluster_EdsClusterConfig{EdsConfig: overADS()},
		LrsServer:            &corev3.ConfigSource{ConfigSourceSpecifier: &corev3.ConfigSource_Self{Self: &corev3.SelfConfigSource{}}},
		// By default, clients fail calls beyond 1,024 in flight.
		CircuitBreakers: &clusterv3.CircuitBreakers{Thresholds: []*clusterv3.CircuitBreakers_Thresholds{{MaxRequests: wrapperspb.UInt32(math.MaxInt32)}}},
	}
	switch algorithm := c.plan.GetAlgorithm(); {
	case ring:
		out.LbPolicy = clusterv3.Cluster_RING_HASH
	case algorithm == donav1.Algorithm_ALGORITHM_LEAST_CONNECTIONS, algorithm == donav1.Algorithm_ALGORITHM_PEAK_EWMA:
		out.LoadBalancingPolicy = firstSupported(pack(&wrrv3.WrrLocality{EndpointPickingPolicy: firstSupported(
			withDefaults("envoy.extensions.load_balancing_policies.least_request.v3.LeastRequest"),
			withDefaults("envoy.extensions.load_balancing_policies.round_robin.v3.RoundRobin"),
		)}))
	}
	return out
}

func firstSupported(policies ...*anypb.Any) *clusterv3.LoadBalancingPolicy {
	out := &clusterv3.LoadBalancingPolicy{}
	for _, p := range policies {
		out.Policies = append(out.Policies, &clusterv3.LoadBalancingPolicy_Policy{
			TypedExtensionConfig: &corev3.TypedExtensionConfig{Name: string(p.MessageName()), TypedConfig: p},
		})
	}
	return out
}

// assignment lists a variant's endpoints, then its fallback and the last resort at lower
// priorities. A client that cannot connect to the variant therefore fails over, and its
// load report shows it.
// A variant without eligible endpoints has only the fallback, which makes it safe for a
// client to apply new routes and new endpoints in either order.
func (c *config) assignment(name, variant, zone string, ring bool) *endpointv3.ClusterLoadAssignment {
	b := localityBuilder{config: c, zone: zone, ring: ring, listed: map[netip.AddrPort]bool{}}
	label := directLocality
	if own := c.eligible[variant]; own != nil {
		b.addPreferred(own, label)
		label = failoverLocality
	}
	b.addPreferred(c.fallback(variant), label)
	if variant != noVariant {
		for _, r := range c.resorts {
			b.addTiers(r.plan, r.endpoints, label)
		}
	}
	return &endpointv3.ClusterLoadAssignment{ClusterName: name, Endpoints: b.localities}
}

// localityBuilder avoids duplicate addresses and gaps in priorities, which clients reject.
type localityBuilder struct {
	*config
	zone       string // the client's
	ring       bool
	listed     map[netip.AddrPort]bool
	priority   uint32
	localities []*endpointv3.LocalityLbEndpoints
}

// addPreferred lists the endpoints that the plan of the client's zone selects, and then the
// others at lower priorities.
func (b *localityBuilder) addPreferred(endpoints []endpoint, label string) {
	var variant string
	if len(endpoints) > 0 && !slices.ContainsFunc(endpoints, func(e endpoint) bool { return e.variant != endpoints[0].variant }) {
		variant = endpoints[0].variant
	}
	if zoned := plan.ForZone(b.plan, b.zone, variant); zoned != nil {
		var preferred []endpoint
		for _, e := range endpoints {
			e.weight = float64(plan.WeightsOf(zoned, e.source))
			if e.weight > 0 {
				preferred = append(preferred, e)
			}
		}
		b.addTiers(zoned, preferred, label)
	}
	b.addTiers(b.plan, endpoints, label)
}

func (b *localityBuilder) addTiers(by *donav1.Plan, endpoints []endpoint, label string) {
	zoneTotals := map[string]float64{}
	for _, e := range endpoints {
		zoneTotals[e.zone] += e.weight
	}
	tiers := map[uint32][]endpoint{}
	for _, e := range endpoints {
		if b.listed[e.address] {
			continue
		}
		b.listed[e.address] = true
		if zones := by.GetGroupWeights(); len(zones) > 0 {
			e.weight *= float64(zones[e.zone]) / zoneTotals[e.zone]
		}
		var tier uint32
		if by.GetAlgorithm() == donav1.Algorithm_ALGORITHM_TIERED {
			tier = by.GetGroupTiers()[e.zone]
		}
		tiers[tier] = append(tiers[tier], e)
	}
	for _, tier := range slices.Sorted(maps.Keys(tiers)) {
		b.addPriority(by, tiers[tier], label, tier)
		b.priority++
	}
}

// addPriority groups endpoints of similar weight into weighted localities, because
// clients ignore endpoint weights except in a ring hash.
func (b *localityBuilder) addPriority(by *donav1.Plan, endpoints []endpoint, label string, tier uint32) {
	var heaviest float64
	for _, e := range endpoints {
		heaviest = max(heaviest, e.weight)
	}
	type group struct {
		variant, zone string
		class         int // the weights in a class differ by a factor of at most 1.42
	}
	groups := map[group]*endpointv3.LocalityLbEndpoints{}
	for _, e := range endpoints {
		key := group{variant: e.variant, class: int(math.Round(2 * math.Log2(heaviest/e.weight)))}
		if len(by.GetGroupWeights()) > 0 {
			key.zone = e.zone
		}
		locality := groups[key]
		if locality == nil {
			locality = &endpointv3.LocalityLbEndpoints{
				Locality: &corev3.Locality{Region: label, Zone: fmt.Sprintf("%d/%d/%s", tier, key.class, key.zone), SubZone: e.variant},
				Priority: b.priority, LoadBalancingWeight: wrapperspb.UInt32(0),
			}
			groups[key], b.localities = locality, append(b.localities, locality)
		}
		member, weight := lbEndpoint(e.address), uint32(max(1, math.Round(heaviestWeight*e.weight/heaviest)))
		if b.ring { // the ring multiplies the two weights
			member.LoadBalancingWeight, locality.LoadBalancingWeight.Value = wrapperspb.UInt32(weight), 1
		} else {
			locality.LoadBalancingWeight.Value += weight
		}
		locality.LbEndpoints = append(locality.LbEndpoints, member)
	}
}

func lbEndpoint(address netip.AddrPort) *endpointv3.LbEndpoint {
	socket := &corev3.SocketAddress{Address: address.Addr().String(), PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: uint32(address.Port())}}
	return &endpointv3.LbEndpoint{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{
		Address: &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: socket}},
	}}}
}
