package dona_test

import (
	"context"
	"fmt"
	"log"
	"net"

	"google.golang.org/grpc"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

// stubHost serves one snapshot and discards reports.
type stubHost struct {
	donav1.UnimplementedControlPlaneServer
	snapshot *donav1.ConfigSnapshot
}

func (h stubHost) WatchConfig(_ *donav1.WatchConfigRequest, stream donav1.ControlPlane_WatchConfigServer) error {
	err := stream.Send(h.snapshot)
	<-stream.Context().Done()
	return err
}

func (stubHost) ReportStats(_ context.Context, batch *donav1.StatsBatch) (*donav1.ReportAck, error) {
	return &donav1.ReportAck{AcceptedSequence: batch.Sequence}, nil
}

// To test an application without a host, serve it a fixed snapshot.
// The client is the real one, so routing, flags and failover behave as in production.
//
// Add endpoints and flags before you compute the checksum. The client rejects a snapshot with a
// wrong checksum or service name, and Ready then keeps waiting. An endpoint needs an LbWeight from
// 1 to 100. Give a value flag HashVersion 2, as a host does. This stub accepts no registrations
// and serves no ingress rules.
func Example_testWithoutHost() {
	snapshot := &donav1.ConfigSnapshot{Service: "checkout", Version: 1,
		Endpoints: []*donav1.Endpoint{{Id: "a", Address: "127.0.0.1:8080", Variant: "v1", LbWeight: 100}}}
	checksum := digest.OfSnapshot(snapshot)
	snapshot.Checksum = checksum[:]

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer()
	donav1.RegisterControlPlaneServer(server, stubHost{snapshot: snapshot})
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()

	client, err := dona.Dial(context.Background(), listener.Addr().String())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	checkout := client.Service("checkout") // pass this, or the client, to the code under test
	if err := checkout.Ready(context.Background()); err != nil {
		log.Fatal(err)
	}
	fmt.Println("endpoints:", checkout.Status().Endpoints)
	// Output: endpoints: 1
}
