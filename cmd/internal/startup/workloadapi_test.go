package startup_test

import (
	"net"
	"path/filepath"
	"testing"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
)

type fixedAgent struct {
	workload.UnimplementedSpiffeWorkloadAPIServer
	svids []*workload.X509SVID
}

func (a *fixedAgent) FetchX509SVID(_ *workload.X509SVIDRequest, stream workload.SpiffeWorkloadAPI_FetchX509SVIDServer) error {
	err := stream.Send(&workload.X509SVIDResponse{Svids: a.svids})
	<-stream.Context().Done()
	return err
}

// TestSocket offers several SVIDs, as SPIRE does when several entries match.
func TestSocket(t *testing.T) {
	ca, agent := svidtest.NewCA(t, "example.org"), new(fixedAgent)
	for _, path := range []string{"/ns/egress/sa/default", "/prod/worker/w1", "/prod/checker/c1"} {
		svid := ca.Issue(path)
		cert, key, err := svid.MarshalRaw()
		if err != nil {
			t.Fatal(err)
		}
		agent.svids = append(agent.svids, &workload.X509SVID{SpiffeId: svid.ID.String(), X509Svid: cert, X509SvidKey: key, Bundle: ca.Bundle().X509Authorities()[0].Raw})
	}
	listener, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	workload.RegisterSpiffeWorkloadAPIServer(server, agent)
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	t.Setenv("SPIFFE_ENDPOINT_SOCKET", "unix://"+listener.Addr().String())

	for kind, want := range map[string]string{"worker": "w1", "checker": "c1"} {
		c := startup.ControlPlane{Kind: kind}
		if err := c.Check(); err != nil {
			t.Fatal(err)
		}
		var id, instance string
		if err := c.Identify(&id, &instance); err != nil || id != want {
			t.Errorf("%s: ID %q, %v", kind, id, err)
		}
		svid, err := c.GetX509SVID()
		if err != nil || svid.ID.Path() != "/prod/"+kind+"/"+want {
			t.Fatalf("%s: wrong SVID, error %v", kind, err)
		}
		if bundle, err := c.GetX509BundleForTrustDomain(svid.ID.TrustDomain()); err != nil || !bundle.Equal(ca.Bundle()) {
			t.Errorf("%s: wrong bundle, error %v", kind, err)
		}
	}
}
