package host_test

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/dodona-project/dodona/host/store/datadir"
	"github.com/dodona-project/dodona/internal/protocol"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestReleaseWarnsAboutWeightsWithoutARunningVariant(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	register := func(client donav1.ControlPlaneClient, service, variant string) {
		stream, err := client.RegisterEndpoint(ctx)
		check(t, err)
		check(t, stream.Send(&donav1.EndpointHeartbeat{Service: service, EndpointId: variant, Address: variant + ".invalid:80", Variant: variant, Region: "eu"}))
		_, err = stream.Header()
		check(t, err)
	}
	dir := filepath.Join(t.TempDir(), "data")
	flags := map[string]string{"data-dir": dir, "store": "embedded", "heartbeat": "1m"}
	r := start(t, flags)
	r.waitReady()
	_, client := r.clients()
	for _, service := range []string{"replaced", "unchanged"} {
		register(client, service, "v1")
		_, err := client.SetWeights(ctx, &donav1.SetWeightsRequest{Service: service, Shares: []*donav1.VariantShare{{Variant: "v1", BasisPoints: 10_000}}})
		check(t, err)
	}
	register(client, "unweighted", "v1")
	check(t, r.stop())

	// The restored data still lists every endpoint of v1.
	check(t, datadir.MarkRestored(dir))
	r = start(t, flags)
	r.waitReady()
	admin, client := r.clients()
	register(client, "replaced", "v2")
	register(client, "unchanged", "v1")
	var trailer metadata.MD
	reply, err := admin.ReleaseStore(ctx, &donav1.ReleaseStoreRequest{}, grpc.Trailer(&trailer))
	check(t, err)
	warnings := trailer.Get(protocol.WarningKey)
	if !reply.Released || len(warnings) != 1 {
		t.Fatalf("released is %t, with the warnings %q", reply.Released, warnings)
	}
	for _, want := range []string{"the weights of replaced send requests to v1", "give the traffic to v2"} {
		if !strings.Contains(warnings[0], want) {
			t.Errorf("%q lacks %q", warnings[0], want)
		}
	}
}
