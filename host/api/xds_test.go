package api_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	managerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	loadv3 "github.com/envoyproxy/go-control-plane/envoy/service/load_stats/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	adsMethod = discoveryv3.AggregatedDiscoveryService_StreamAggregatedResources_FullMethodName
	lrsMethod = loadv3.LoadReportingService_StreamLoadStats_FullMethodName

	cdsType = "type.googleapis.com/envoy.config.cluster.v3.Cluster"
	edsType = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"
	ldsType = "type.googleapis.com/envoy.config.listener.v3.Listener"
	rdsType = "type.googleapis.com/envoy.config.route.v3.RouteConfiguration"
)

type xdsStream struct {
	grpc.ClientStream
	t *testing.T
}

func openXDS(t *testing.T, conn *grpc.ClientConn, method string, first proto.Message) xdsStream {
	s, err := conn.NewStream(ctx(t), &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method)
	fatal(t, err)
	fatal(t, s.SendMsg(first))
	return xdsStream{s, t}
}

func subscription(caller, typeURL string, names ...string) *discoveryv3.DiscoveryRequest {
	return &discoveryv3.DiscoveryRequest{Node: &corev3.Node{Cluster: caller}, TypeUrl: typeURL, ResourceNames: names}
}

func loadReport(caller, service string, calls uint64) *loadv3.LoadStatsRequest {
	return &loadv3.LoadStatsRequest{Node: &corev3.Node{Cluster: caller}, ClusterStats: []*endpointv3.ClusterStats{{ClusterName: service + "/v1",
		UpstreamLocalityStats: []*endpointv3.UpstreamLocalityStats{{Locality: &corev3.Locality{SubZone: "v1"}, TotalSuccessfulRequests: calls}},
	}}}
}

// expect checks how often a string occurs in the next response.
func (s xdsStream) expect(text string, times int) *discoveryv3.DiscoveryResponse {
	s.t.Helper()
	r := &discoveryv3.DiscoveryResponse{}
	fatal(s.t, s.RecvMsg(r))
	if got := protojson.Format(r); strings.Count(got, text) != times {
		s.t.Fatalf("want %q %d times in %s", text, times, got)
	}
	return r
}

func TestXDSSharingAppliesToEachResource(t *testing.T) {
	ca := svidtest.NewCA(t, domain)
	e := secured(t, ca)
	for _, name := range []string{"web", "api"} {
		registering(t, e.as(mtls(ca.Source("/svc/"+name))), name, "a")
	}
	e.shareWith("web", "billing")
	shop := e.as(mtls(ca.Source("/svc/shop")))
	ads := openXDS(t, shop, adsMethod, subscription("", edsType, "web/v1"))
	ads.expect("portValue", 0)
	fatal(t, ads.SendMsg(subscription("", edsType, "web/v1", "api/v1")))
	ads.expect("portValue", 1)

	lrs := openXDS(t, shop, lrsMethod, loadReport("", "api", 0))
	fatal(t, lrs.SendMsg(loadReport("", "web", 5)))
	fatal(t, lrs.SendMsg(loadReport("", "api", 7)))
	testwait.Until(t, "the report is counted", func() bool { return len(e.status("api").Stats) > 0 })
	if got, denied := e.status("api").Stats[0], e.status("web").Stats; got.Requests != 7 || got.LoadReported != 7 || len(denied) > 0 {
		t.Errorf("stats of api: %v, of web: %v", got, denied)
	}

	e.shareWith("web", "shop")
	ads.expect("portValue", 1)
	e.shareWith("web", "shop", "mars")
	ads.expect("portValue", 0)

	signed, err := e.client.GetAttestation(ctx(t), &donav1.AttestationRequest{Service: "web"})
	fatal(t, err)
	if !bytes.Contains(signed.ReportJson, []byte(`"callers":"spiffe://example.org/svc/shop"`)) {
		t.Errorf("the attestation does not name the caller:\n%s", signed.ReportJson)
	}
}

func TestXDSAcknowledgementsShowInStatus(t *testing.T) {
	e := newEdge(t)
	e.variant("web", "v1")
	req := subscription("", edsType, "web/_all")
	ads := openXDS(t, e.conn, adsMethod, req)
	req.ResponseNonce, req.ErrorDetail = ads.expect("portValue", 1).Nonce, status.New(codes.InvalidArgument, "bad\naddress").Proto()
	fatal(t, ads.SendMsg(req))
	testwait.Until(t, "the NACK shows", func() bool { return e.status("web").Watchers.RejectedClients == 1 })
	if w := e.status("web").Watchers; w.XdsClients != 1 || w.OnCurrentVersion != 0 || w.Rejected[0].RejectedReason != `xDS NACK: "bad\naddress"` {
		t.Errorf("watchers: %v", w)
	}
	_, err := e.client.SetServicePolicy(ctx(t), &donav1.SetServicePolicyRequest{Service: "web", Residency: &donav1.ResidencyPolicy{AllowedRegions: []string{"mars"}}})
	fatal(t, err)
	req.ResponseNonce, req.ErrorDetail = ads.expect("portValue", 0).Nonce, nil
	fatal(t, ads.SendMsg(req))
	testwait.Until(t, "the ACK shows", func() bool { return e.status("web").Watchers.OnCurrentVersion == 1 })
	req.ResourceNames = nil
	fatal(t, ads.SendMsg(req))
	testwait.Until(t, "the client leaves", func() bool { return proto.Size(e.status("web").Watchers) == 0 })
}

func TestXDSWarmsClustersBeforeRoutingToThem(t *testing.T) {
	e := newEdge(t)
	e.variant("web", "v1")
	ads := openXDS(t, e.conn, adsMethod, subscription("", rdsType, "web"))
	ads.expect("web/_all", 1)
	_, err := e.client.SetWeights(ctx(t), &donav1.SetWeightsRequest{Service: "web", Shares: []*donav1.VariantShare{{Variant: "v1", BasisPoints: 10_000}}})
	fatal(t, err)
	warm := ads.expect("web/_all", 1)
	if routes := warm.Resources[0].Value; bytes.Index(routes, []byte("web/v1")) < bytes.Index(routes, []byte("web/_all")) {
		t.Errorf("the new cluster does not follow the old route: %q", routes)
	}
	routes, endpoints := subscription("", rdsType, "web"), subscription("", edsType, "web/_none", "web/_all", "web/v1")
	routes.ResponseNonce = warm.Nonce
	fatal(t, ads.SendMsg(routes))
	fatal(t, ads.SendMsg(endpoints))
	endpoints.ResponseNonce = ads.expect("clusterName", 3).Nonce
	fatal(t, ads.SendMsg(endpoints))
	ads.expect("web/_all", 0)
}

func TestXDSAnswersEveryName(t *testing.T) {
	e := newEdge(t)
	e.variant("web", "v1")
	names := []string{"web/v1", "web/gone", "unknown/v1", "Not a service:50051/_all"}
	ads := openXDS(t, e.conn, adsMethod, subscription("", cdsType, names[:3]...))
	ads.expect("lrsServer", 3)
	fatal(t, ads.SendMsg(subscription("", "some other type", "web")))
	fatal(t, ads.SendMsg(subscription("", cdsType, names...)))
	ads.expect("lrsServer", 4)
	for i := range 256 {
		names = append(names, fmt.Sprintf("s%d/v1", i))
	}
	fatal(t, ads.SendMsg(subscription("", cdsType, names...)))
	refused(t, "too many services", ads.RecvMsg(&discoveryv3.DiscoveryResponse{}), codes.ResourceExhausted, "256 services")
}

func TestXDSIgnoresThePortOfATarget(t *testing.T) {
	e := newEdge(t)
	e.variant("web", "v1")
	ads := openXDS(t, e.conn, adsMethod, subscription("", ldsType, "web:8080"))
	var response discoveryv3.DiscoveryResponse
	var listener listenerv3.Listener
	var manager managerv3.HttpConnectionManager
	fatal(t, ads.RecvMsg(&response))
	fatal(t, response.Resources[0].UnmarshalTo(&listener))
	fatal(t, listener.GetApiListener().GetApiListener().UnmarshalTo(&manager))
	if listener.Name != "web:8080" {
		t.Errorf("the listener is named %q, not after the target", listener.Name)
	}
	fatal(t, ads.SendMsg(subscription("", rdsType, manager.GetRds().GetRouteConfigName())))
	ads.expect("web/_all", 1)
}
