package donagrpc_test

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/internal/testing/reasontest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
)

// restartWithOutdatedCache returns a client whose cache lists only old:80. The host, which is 20 ms away,
// lists only new:80.
func restartWithOutdatedCache(t *testing.T) (*donatest.Network, *dona.Client) {
	at := func(address string) *donav1.ConfigSnapshot {
		return &donav1.ConfigSnapshot{Endpoints: []*donav1.Endpoint{{Id: address, Address: address, Variant: "v1", LbWeight: 1}}}
	}
	cache := dona.WithCacheDir(t.TempDir())
	n := donatest.NewNetwork(t, at("old:80"), cache)
	if err := n.Client.Close(); err != nil {
		t.Fatal(err)
	}
	n.Publish(at("new:80"))
	client, err := dona.Dial(t.Context(), "host:1", cache, dona.WithDialer(func(ctx context.Context, address string) (net.Conn, error) {
		time.Sleep(20 * time.Millisecond)
		return n.Dial(ctx, address)
	}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return n, client
}

func TestFirstGRPCCallOutlastsAnOutdatedCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, client := restartWithOutdatedCache(t)
		server := grpc.NewServer()
		grpc_testing.RegisterTestServiceServer(server, &instance{id: "new"})
		listener := n.Listen("new:80")
		go func() { _ = server.Serve(listener) }()
		defer server.Stop()
		if _, _, err := ask(t.Context(), connect(t, client, donagrpc.Config{}, grpc.WithContextDialer(n.Dial))); err != nil {
			t.Error(err)
		}
	})
}

func TestFirstHTTPCallOutlastsAnOutdatedCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, client := restartWithOutdatedCache(t)
		server := &http.Server{Handler: http.NotFoundHandler()}
		listener := n.Listen("new:80")
		go func() { _ = server.Serve(listener) }()
		defer server.Close()
		web := &http.Client{Transport: client.Transport(dona.TransportConfig{Base: n.Transport()})}
		resp, err := web.Get("http://checkout/")
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
	})
}

func TestFirstGRPCCallWaitsForTheDiskCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cache := dona.WithCacheDir(t.TempDir())
		n := donatest.NewNetwork(t, donatest.Canary(1), cache)
		systest.Must(t, n.Client.Close())
		serveSlowly(t, n, "canary-0", 0)
		var dials atomic.Int32 // the first host refuses, and the second is silent
		client, err := dona.Dial(t.Context(), "a:1,b:1", cache, dona.WithDialer(func(ctx context.Context, address string) (net.Conn, error) {
			if dials.Add(1) > 1 {
				<-ctx.Done()
			}
			return n.Dial(ctx, address)
		}))
		systest.Must(t, err)
		defer func() { _ = client.Close() }()
		_, _, err = ask(t.Context(), connect(t, client, donagrpc.Config{}, grpc.WithContextDialer(n.Dial)))
		systest.Must(t, err)
	})
}

type denyingHost struct {
	donav1.UnimplementedControlPlaneServer
}

func (denyingHost) WatchConfig(*donav1.WatchConfigRequest, donav1.ControlPlane_WatchConfigServer) error {
	return reasontest.Error(codes.PermissionDenied, protocol.NotShared, "not shared")
}

func TestDeniedCallerDoesNotWaitForReadiness(t *testing.T) {
	client, err := dona.Dial(t.Context(), serveOnLoopback(t, func(s *grpc.Server) { donav1.RegisterControlPlaneServer(s, denyingHost{}) }))
	systest.Must(t, err)
	defer func() { _ = client.Close() }()
	ctx, cancel := context.WithTimeout(t.Context(), systest.Patience)
	defer cancel()
	if _, _, err := ask(ctx, connect(t, client, donagrpc.Config{}), grpc.WaitForReady(true)); status.Code(err) != codes.PermissionDenied {
		t.Errorf("got %v", err)
	}
}
