package agent_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/dodona-project/dodona/cmd/dona/internal/agent"
)

func startHost(t *testing.T, options ...grpc.ServerOption) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	fatal(t, err)
	server := grpc.NewServer(options...)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

func echo(_ any, s grpc.ServerStream) error {
	err := s.SendHeader(nil)
	for m := new(wrapperspb.StringValue); err == nil; {
		if err = s.RecvMsg(m); err == nil {
			err = s.SendMsg(m)
		}
	}
	return status.Error(codes.Unavailable, "from the host")
}

func TestRelay(t *testing.T) {
	const ads, streamLimit = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources", 110
	withoutXDS, withXDS := startHost(t), startHost(t, grpc.UnknownServiceHandler(echo), grpc.MaxConcurrentStreams(streamLimit))
	relay := agent.NewRelay([]string{withoutXDS, withXDS}, insecure.NewCredentials(), slog.New(slog.DiscardHandler))
	listener, err := agent.Listen(socketPath(t))
	fatal(t, err)
	var serving sync.WaitGroup
	defer serving.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	serving.Go(func() { _ = agent.Serve(ctx, listener, nil, relay) })
	conn, err := grpc.NewClient("unix://"+listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	fatal(t, err)
	defer func() { _ = conn.Close() }()

	reply := &wrapperspb.StringValue{}
	for i := range streamLimit + 10 {
		s, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, ads)
		fatal(t, err)
		fatal(t, s.SendMsg(wrapperspb.String(fmt.Sprint(i))))
		if err := s.RecvMsg(reply); err != nil || reply.Value != fmt.Sprint(i) {
			t.Fatalf("stream %d: %v, %v", i, reply, err)
		}
		if i == 0 { // the failure makes the relay try the other host next
			fatal(t, s.CloseSend())
			if err := s.RecvMsg(reply); status.Convert(err).Message() != "from the host" {
				t.Errorf("the stream ended with %v", err)
			}
		}
	}
	if err := conn.Invoke(ctx, "/dona.v1.ControlPlane/ReportStats", reply, reply); status.Code(err) != codes.Unimplemented {
		t.Errorf("a method other than xDS: %v", err)
	}
}
