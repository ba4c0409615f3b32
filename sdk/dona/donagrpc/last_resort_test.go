package donagrpc_test

import (
	"context"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/interop/grpc_testing"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
)

func TestSilentEndpointServesUntilItRefuses(t *testing.T) {
	h := donatest.Start(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	grpc_testing.RegisterTestServiceServer(server, &instance{id: "a"})
	go func() { _ = server.Serve(l) }()
	defer server.Stop()

	ctx, breakStream := context.WithCancel(t.Context())
	defer breakStream()
	stream, err := h.Admin.RegisterEndpoint(ctx)
	if err == nil {
		err = stream.Send(&donav1.EndpointHeartbeat{Service: "checkout", EndpointId: "a", Address: l.Addr().String(), Variant: "v1"})
	}
	if err == nil {
		_, err = stream.Header()
	}
	if err != nil {
		t.Fatal(err)
	}
	breakStream()
	donatest.Until(t, "the endpoint is silent", func() bool { return h.Status(t, "checkout").GetConfig().GetLastResort() != nil })

	client := h.Dial(t)
	if _, id, err := ask(t.Context(), connect(t, client, donagrpc.Config{})); err != nil || id != "a" {
		t.Fatalf("got %q, %v", id, err)
	}
	server.Stop()
	donatest.Until(t, "the client stops using the endpoint", func() bool {
		pick, err := client.Service("checkout").Pick(t.Context(), dona.Request{})
		pick.Cancel()
		return err != nil
	})
}
