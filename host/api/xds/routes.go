package xds

import (
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	faultv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/fault/v3"
	managerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	faultFilter      = "envoy.filters.http.fault"
	permissionDenied = 7 // the gRPC status code
)

func (c *config) listener(name string) *listenerv3.Listener {
	filter := func(name string, config *anypb.Any) *managerv3.HttpFilter {
		return &managerv3.HttpFilter{Name: name, ConfigType: &managerv3.HttpFilter_TypedConfig{TypedConfig: config}}
	}
	return &listenerv3.Listener{Name: name, ApiListener: &listenerv3.ApiListener{ApiListener: pack(&managerv3.HttpConnectionManager{
		RouteSpecifier: &managerv3.HttpConnectionManager_Rds{Rds: &managerv3.Rds{ConfigSource: overADS(), RouteConfigName: c.service}},
		HttpFilters: []*managerv3.HttpFilter{
			filter(faultFilter, pack(&faultv3.HTTPFault{})),
			filter("envoy.filters.http.router", withDefaults("envoy.extensions.filters.http.router.v3.Router")),
		},
	})}}
}

// routeConfiguration ends with unreachable routes to the warm variants, which make
// clients load those clusters before they receive traffic.
func (c *config) routeConfiguration(warm []string, legacy bool) *routev3.RouteConfiguration {
	host := &routev3.VirtualHost{Name: c.service, Domains: []string{"*"}}
	for _, r := range c.routes {
		host.Routes = append(host.Routes, c.route(r, legacy))
	}
	for _, variant := range warm {
		host.Routes = append(host.Routes, c.route(route{split: only(variant)}, legacy))
	}
	return &routev3.RouteConfiguration{Name: c.service, VirtualHosts: []*routev3.VirtualHost{host}}
}

func (c *config) route(r route, legacy bool) *routev3.Route {
	out := &routev3.Route{
		Name:   r.name,
		Match:  &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{}},
		Action: &routev3.Route_Route{Route: c.action(r.split)},
	}
	for _, h := range r.headers {
		out.Match.Headers = append(out.Match.Headers, h.matcher(legacy))
	}
	if r.deny {
		out.TypedPerFilterConfig = map[string]*anypb.Any{faultFilter: pack(&faultv3.HTTPFault{Abort: &faultv3.FaultAbort{
			ErrorType:  &faultv3.FaultAbort_GrpcStatus{GrpcStatus: permissionDenied},
			Percentage: &typev3.FractionalPercent{Numerator: 100},
		}})}
	}
	return out
}

func (c *config) action(split []share) *routev3.RouteAction {
	action := &routev3.RouteAction{ClusterSpecifier: &routev3.RouteAction_Cluster{Cluster: c.clusterName(split[0].variant)}}
	if len(split) > 1 {
		weighted := &routev3.WeightedCluster{}
		var total uint32
		for _, s := range split {
			weighted.Clusters = append(weighted.Clusters, &routev3.WeightedCluster_ClusterWeight{Name: c.clusterName(s.variant), Weight: wrapperspb.UInt32(s.weight)})
			total += s.weight
		}
		weighted.TotalWeight = wrapperspb.UInt32(total) //nolint:staticcheck // older gRPC libraries otherwise require a total of 100
		action.ClusterSpecifier = &routev3.RouteAction_WeightedClusters{WeightedClusters: weighted}
	}
	if name := c.hashHeader(); name != "" {
		action.HashPolicy = []*routev3.RouteAction_HashPolicy{{
			PolicySpecifier: &routev3.RouteAction_HashPolicy_Header_{Header: &routev3.RouteAction_HashPolicy_Header{HeaderName: name}},
		}}
	}
	return action
}

// matcher has two forms because no single one suits all clients: older releases of
// gRPC's C core lack string_match, and grpc-js lacks contains_match.
//
//nolint:staticcheck // the legacy fields are deprecated
func (h header) matcher(legacy bool) *routev3.HeaderMatcher {
	m := &routev3.HeaderMatcher{Name: h.name, InvertMatch: h.invert}
	text := &matcherv3.StringMatcher{}
	switch h.operator {
	case donav1.Condition_OPERATOR_EXISTS:
		m.HeaderMatchSpecifier = &routev3.HeaderMatcher_PresentMatch{PresentMatch: true}
		return m
	case donav1.Condition_OPERATOR_STARTS_WITH:
		m.HeaderMatchSpecifier = &routev3.HeaderMatcher_PrefixMatch{PrefixMatch: h.value}
		text.MatchPattern = &matcherv3.StringMatcher_Prefix{Prefix: h.value}
	case donav1.Condition_OPERATOR_ENDS_WITH:
		m.HeaderMatchSpecifier = &routev3.HeaderMatcher_SuffixMatch{SuffixMatch: h.value}
		text.MatchPattern = &matcherv3.StringMatcher_Suffix{Suffix: h.value}
	case donav1.Condition_OPERATOR_CONTAINS:
		m.HeaderMatchSpecifier = &routev3.HeaderMatcher_ContainsMatch{ContainsMatch: h.value}
		text.MatchPattern = &matcherv3.StringMatcher_Contains{Contains: h.value}
	default:
		m.HeaderMatchSpecifier = &routev3.HeaderMatcher_ExactMatch{ExactMatch: h.value}
		text.MatchPattern = &matcherv3.StringMatcher_Exact{Exact: h.value}
	}
	if !legacy {
		m.HeaderMatchSpecifier = &routev3.HeaderMatcher_StringMatch{StringMatch: text}
	}
	return m
}
