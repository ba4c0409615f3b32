package host_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/ingress"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// startOnRedis starts a host and waits until it is ready.
func startOnRedis(t *testing.T, url string) (*running, donav1.ControlPlaneClient, donav1.HostAdminClient) {
	t.Helper()
	r := start(t, map[string]string{"store": url, "heartbeat": "500ms", "restart-grace": "1s"})
	admin, control := r.clients()
	r.waitReady()
	return r, control, admin
}

func TestClientsLeaveAHostWithoutItsStore(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	server := redistest.Start(t, redistest.Safe...)
	link := redistest.StartProxy(t, server.Addr)
	first, _, _ := startOnRedis(t, "redis://"+link.Addr)
	second, control, _ := startOnRedis(t, "redis://"+server.Addr)

	var secondReachable atomic.Bool
	client, err := dona.Dial(t.Context(), first.grpc+","+second.grpc, dona.WithDialer(func(ctx context.Context, address string) (net.Conn, error) {
		if address == second.grpc && !secondReachable.Load() {
			return nil, net.ErrClosed
		}
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}))
	check(t, err)
	defer func() { _ = client.Close() }()
	registration, err := client.Register(t.Context(), dona.OwnEndpoint{Service: "web", ID: "a", Address: "127.0.0.1:80", Variant: "v1"})
	check(t, err)
	check(t, registration.Wait(t.Context()))
	web := client.Service("web")
	testwait.Until(t, "a watch on the first host", func() bool { return web.Status().Host == first.grpc })
	lease := registration.LeaseID()

	link.Decide(func([]byte) redistest.Cut { return redistest.Before })
	testwait.Until(t, "the watch to be marked stale", func() bool { return web.Status().Problem != nil })
	late, err := dona.Dial(t.Context(), first.grpc)
	check(t, err)
	defer func() { _ = late.Close() }()
	testwait.Until(t, "a new client to get the cached snapshot", func() bool { return late.Service("web").Status().Version != 0 })

	secondReachable.Store(true)
	testwait.Until(t, "the watch to move", func() bool { return web.Status().Host == second.grpc })
	testwait.Until(t, "the registration to move", func() bool { return registration.Problem() == nil && registration.LeaseID() != lease })
	reply, err := control.GetStatus(t.Context(), &donav1.GetStatusRequest{Service: "web"})
	if err != nil || len(reply.Config.Endpoints) != 1 {
		t.Errorf("the second host has %v, %v", reply.GetConfig(), err)
	}
}

func TestAdoptedStoreIsWithheldUntilReleased(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	ctx := t.Context()
	server := redistest.Start(t, redistest.Safe...)
	first, control, admin := startOnRedis(t, "redis://"+server.Addr)
	second, otherControl, otherAdmin := startOnRedis(t, "redis://"+server.Addr)
	client, err := dona.Dial(ctx, second.grpc, dona.WithCaller("edge", ""))
	check(t, err)
	defer func() { _ = client.Close() }()
	registration, err := client.Register(ctx, dona.OwnEndpoint{Service: "web", ID: "a", Address: "127.0.0.1:80", Variant: "v1"})
	check(t, err)
	check(t, registration.Wait(ctx))
	setRule := func(prefix string) {
		_, err := control.SetIngress(ctx, &donav1.SetIngressRequest{Service: "web", Host: "example.org", PathPrefix: prefix})
		check(t, err)
	}
	setRule("/old")
	edge, err := client.Ingress(dona.IngressConfig{})
	check(t, err)
	prefixes := func() (all string) {
		for _, rule := range (*ingress.Ingress)(edge).Rules() {
			all += rule.PathPrefix
		}
		return all
	}
	web := client.Service("web")
	testwait.Until(t, "the rule and the snapshot", func() bool { return prefixes() == "/old" && web.Status().Version != 0 })

	server.Do("FLUSHALL")
	testwait.Until(t, "a foreign store", func() bool { _, body := first.get("/readyz"); return strings.Contains(body, "foreign") })
	version := web.Status().Version
	adopt(t, admin, "lost")
	testwait.Until(t, "the endpoint to register again", func() bool {
		reply, _ := otherControl.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		return len(reply.GetConfig().GetEndpoints()) == 1
	})
	setRule("/new")
	_, restartedControl, _ := startOnRedis(t, "redis://"+server.Addr)
	for _, c := range []donav1.ControlPlaneClient{control, otherControl, restartedControl} {
		watch, err := c.WatchConfig(ctx, &donav1.WatchConfigRequest{Service: "web"})
		check(t, err)
		if _, err := watch.Recv(); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "dona store release") {
			t.Errorf("a new watch got %v", err)
		}
	}
	testwait.Until(t, "the client to learn why", func() bool {
		problem := web.Status().Problem
		return problem != nil && strings.Contains(problem.Error(), "dona store release")
	})
	if prefixes() != "/old" || web.Status().Version != version {
		t.Errorf("before the release the client has rules %q and version %d, want /old and %d", prefixes(), web.Status().Version, version)
	}

	for _, want := range []bool{true, false} {
		if reply, err := admin.ReleaseStore(ctx, &donav1.ReleaseStoreRequest{Reason: "restored"}); err != nil || reply.Released != want {
			t.Fatalf("release returned %v, %v, want %t", reply, err, want)
		}
	}
	testwait.Until(t, "the restored configuration", func() bool { return prefixes() == "/new/old" && web.Status().Version > version })
	if h, err := otherAdmin.GetHost(ctx, &donav1.GetHostRequest{}); err != nil || strings.Contains(strings.Join(h.Alarms, "\n"), "release") {
		t.Errorf("after the release the other host reports %v, %v", h, err)
	}
	if releases := entries(t, server, "default", audit.HostChain, "store.release"); len(releases) != 1 || !strings.Contains(releases[0], "restored") {
		t.Errorf("the audit log has %q", releases)
	}
}
