package host

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
)

// slowHealth answers a check once it is let go, and a watch never.
type slowHealth struct {
	grpc_health_v1.UnimplementedHealthServer
	called chan string
	letGo  chan struct{}
}

func (s *slowHealth) Check(context.Context, *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	s.called <- "check"
	<-s.letGo
	return &grpc_health_v1.HealthCheckResponse{}, nil
}

func (s *slowHealth) Watch(_ *grpc_health_v1.HealthCheckRequest, stream grpc.ServerStreamingServer[grpc_health_v1.HealthCheckResponse]) error {
	s.called <- "watch"
	<-stream.Context().Done()
	return stream.Context().Err()
}

// A call in flight gets its response, and one that never ends is canceled at the limit.
func TestDrain(t *testing.T) { synctest.Test(t, testDrain) }

func testDrain(t *testing.T) {
	l := bufconn.Listen(1 << 16)
	server, slow := grpc.NewServer(), &slowHealth{called: make(chan string, 2), letGo: make(chan struct{})}
	grpc_health_v1.RegisterHealthServer(server, slow)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	conn, err := grpc.NewClient("passthrough:///host", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	client := grpc_health_v1.NewHealthClient(conn)
	answered := make(chan error, 1)
	go func() {
		_, err := client.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
		answered <- err
	}()
	watch, err := client.Watch(t.Context(), &grpc_health_v1.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	<-slow.called
	<-slow.called
	time.AfterFunc(200*time.Millisecond, func() { close(slow.letGo) })
	began := time.Now()
	drain(server, 2*time.Second)
	if took := time.Since(began); took != 2*time.Second {
		t.Errorf("it ended after %v with a call under way", took)
	}
	if err := <-answered; err != nil {
		t.Errorf("the call that was under way: %v", err)
	}
	if _, err := watch.Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("the one that does not end: %v", err)
	}
	if err := <-served; err != nil {
		t.Error(err)
	}
}
