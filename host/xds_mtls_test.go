package host_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/encoding/protojson"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestXDSClientLosesItsEndpointsWhenPlaintextIsForbidden(t *testing.T) {
	t.Parallel()
	r := startRehearsed(t)
	r.serve("v2", true, false)
	control := donav1.NewControlPlaneClient(r.admin)
	acceptPlaintext := func(accept bool) {
		_, err := control.SetServicePolicy(t.Context(), &donav1.SetServicePolicyRequest{Service: "web", Plaintext: &accept})
		check(t, err)
	}
	acceptPlaintext(true)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	ads, err := discoveryv3.NewAggregatedDiscoveryServiceClient(r.web).StreamAggregatedResources(ctx)
	check(t, err)
	check(t, ads.Send(&discoveryv3.DiscoveryRequest{
		Node: &corev3.Node{}, TypeUrl: "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment", ResourceNames: []string{"web/v2"},
	}))
	awaitEndpoints := func(want bool) {
		for {
			response, err := ads.Recv()
			check(t, err)
			if strings.Contains(protojson.Format(response), "portValue") == want {
				return
			}
		}
	}
	awaitEndpoints(true)
	acceptPlaintext(false)
	awaitEndpoints(false)
	status, err := control.GetStatus(t.Context(), &donav1.GetStatusRequest{Service: "web"})
	check(t, err)
	if !slices.ContainsFunc(status.Warnings, func(w string) bool { return strings.HasPrefix(w, "xDS clients get no endpoint") }) {
		t.Errorf("the warnings are %q", status.Warnings)
	}
}
