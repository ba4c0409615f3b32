package donagrpc_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
)

// serveSlowly serves an instance that starts each test call after a delay.
func serveSlowly(t *testing.T, n *donatest.Network, id string, delay time.Duration) (*grpc.Server, *health.Server) {
	server := grpc.NewServer(
		grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			time.Sleep(delay)
			return next(ctx, req)
		}),
		grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			time.Sleep(delay)
			return next(srv, stream)
		}))
	checks := health.NewServer()
	grpc_health_v1.RegisterHealthServer(server, checks)
	grpc_testing.RegisterTestServiceServer(server, &instance{id: id})
	go server.Serve(n.Listen(id + ":80"))
	t.Cleanup(func() { time.Sleep(delay); server.Stop() })
	return server, checks
}

func TestUnaryOutcomes(t *testing.T) {
	for name, want := range map[string]struct{ canary, stable string }{
		"deadline":       {canary: "failed timeout 4s"},
		"cancel":         {canary: "abandoned 2s"},
		"crash":          {canary: "failed unreachable 2s"},
		"closed port":    {"failed unreachable 0s", "ok OK 0s"},
		"all closed":     {"failed unreachable 0s", "failed unreachable 0s"},
		"hung handshake": {canary: "failed timeout 4s"},
		"oversized":      {},
		"unmarshalable":  {},
	} {
		t.Run(name, func(t *testing.T) {
			for _, wait := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					n := donatest.NewNetwork(t, donatest.Canary(1))
					stable, _ := serveSlowly(t, n, "stable", 0)
					canary, _ := serveSlowly(t, n, "canary-0", 10*time.Second)
					ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
					defer cancel()
					req := &grpc_testing.SimpleRequest{}
					switch name {
					case "cancel":
						time.AfterFunc(2*time.Second, cancel)
					case "crash":
						time.AfterFunc(2*time.Second, canary.Stop)
					case "all closed":
						stable.Stop()
						canary.Stop()
					case "closed port":
						canary.Stop()
					case "hung handshake":
						n.Listen("canary-0:80")
					case "oversized":
						req.Payload = &grpc_testing.Payload{Body: make([]byte, 200)}
					case "unmarshalable":
						req.ResponseStatus = &grpc_testing.EchoStatus{Message: "\xff"}
					}
					api := connect(t, n.Client, donagrpc.Config{}, grpc.WithContextDialer(n.Dial))
					if _, err := api.UnaryCall(ctx, req, grpc.WaitForReady(wait), grpc.MaxCallSendMsgSize(100)); (err == nil) != (name == "closed port") {
						t.Errorf("error: %v", err)
					}
					n.Expect("v2", want.canary)
					n.Expect("v1", want.stable)
				})
			}
		})
	}
}

func TestStreamOutcomes(t *testing.T) {
	for name, want := range map[string]struct {
		code    codes.Code
		outcome string
	}{
		"balancer only": {codes.DeadlineExceeded, "ok OK 0s"},
		"cancel":        {codes.Canceled, "ok OK 1s"},
		"draining":      {codes.DeadlineExceeded, "ok OK 1s"},
		"withdrawn":     {codes.Unavailable, "ok OK 1s"},
		"crash":         {codes.Unavailable, "failed reset 1s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := donatest.Canary(1)
				n := donatest.NewNetwork(t, s, dona.WithStreamGrace(time.Second))
				server, _ := serveSlowly(t, n, "canary-0", time.Second)
				opts := []grpc.DialOption{grpc.WithContextDialer(n.Dial)}
				if name != "balancer only" {
					opts = append(opts, donagrpc.WithStreams())
				}
				ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
				defer cancel()
				stream, err := connect(t, n.Client, donagrpc.Config{}, opts...).FullDuplexCall(ctx)
				if err != nil {
					t.Fatal(err)
				}
				_ = stream.Send(&grpc_testing.StreamingOutputCallRequest{})
				if _, err := stream.Recv(); err != nil {
					t.Fatal(err)
				}
				time.Sleep(5 * time.Second)
				n.ExpectOpen("1 streaming")
				switch name {
				case "cancel":
					cancel()
				case "draining":
					s.Endpoints[1].LbWeight = 0
				case "withdrawn":
					s.Weights[0].Weight, s.Weights[1].Weight = 0, 100
				case "crash":
					server.Stop()
				}
				n.Publish(s)
				if _, err := stream.Recv(); status.Code(err) != want.code {
					t.Errorf("stream ended with %v, want %v", err, want.code)
				}
				n.Expect("v2", want.outcome)
			})
		})
	}
}

func TestHealthCheckConfig(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := donatest.NewNetwork(t, donatest.Canary(2))
		serveSlowly(t, n, "canary-0", 0)
		_, checks := serveSlowly(t, n, "canary-1", 0)
		checks.Shutdown()
		api := connect(t, n.Client, donagrpc.Config{ServiceConfig: `{"healthCheckConfig":{"serviceName":""}}`}, grpc.WithContextDialer(n.Dial))
		for range 20 {
			if _, id, err := ask(t.Context(), api); id != "canary-0" {
				t.Fatalf("served by %q, %v", id, err)
			}
			synctest.Wait()
		}
	})
}

func TestMethodsAreReportedDuringRollouts(t *testing.T) {
	for rollout, want := range map[bool]string{true: "/grpc.testing.TestService/UnaryCall", false: ""} {
		synctest.Test(t, func(t *testing.T) {
			s := donatest.Canary(1)
			s.Weights[0].UnderAnalysis = rollout
			n := donatest.NewNetwork(t, s)
			serveSlowly(t, n, "canary-0", 0)
			api := connect(t, n.Client, donagrpc.Config{}, grpc.WithContextDialer(n.Dial))
			if _, err := api.UnaryCall(t.Context(), &grpc_testing.SimpleRequest{}); err != nil {
				t.Fatal(err)
			}
			n.Expect("v2", "ok OK 0s")
			for _, b := range n.Batches() {
				if len(b.Calls) > 0 && b.Calls[0].Route != want {
					t.Errorf("got %q, want %q", b.Calls[0].Route, want)
				}
			}
		})
	}
}
