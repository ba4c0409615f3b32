package donagrpc_test

import (
	"context"
	"fmt"
	"log"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
)

func Example() {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	endpoint := grpc.NewServer()
	healthpb.RegisterHealthServer(endpoint, health.NewServer())
	go func() { _ = endpoint.Serve(listener) }()
	defer endpoint.Stop()
	client, stop := donatest.Stub(listener.Addr().String()) // in a program: dona.Dial
	defer stop()

	donagrpc.Use(client, donagrpc.Config{})
	conn, err := grpc.NewClient("dona:///checkout", grpc.WithTransportCredentials(insecure.NewCredentials()), donagrpc.WithStreams())
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	ctx := dona.NewContext(context.Background(), dona.Request{Unit: "user-42"})
	reply, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
	fmt.Println(reply.GetStatus(), err)
	// Output: SERVING <nil>
}
