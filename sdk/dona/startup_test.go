package dona_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/internal/testing/reasontest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

var (
	notShared = reasontest.Error(codes.PermissionDenied, protocol.NotShared, "not shared")
	revoked   = reasontest.Error(codes.Unauthenticated, protocol.Revoked, "revoked")
)

const roundTrip = 80 * time.Millisecond

// distantHost is one round trip away, and behaves as its name says.
type distantHost struct {
	donav1.UnimplementedControlPlaneServer
	name     string
	snapshot *donav1.ConfigSnapshot
}

func respondAs[T any](name string, stream grpc.ServerStreamingServer[T], message *T) error {
	time.Sleep(roundTrip)
	switch name {
	case "forbidden":
		return status.Error(codes.PermissionDenied, "403 from a load balancer")
	case "storeless":
		_ = stream.SetHeader(metadata.Pairs("dona-stale", "1"))
	}
	if name != "mute" {
		_ = stream.Send(message) // the client may have left
	}
	<-stream.Context().Done()
	return nil
}

func (h *distantHost) WatchConfig(_ *donav1.WatchConfigRequest, stream donav1.ControlPlane_WatchConfigServer) error {
	if h.name == "denying" {
		time.Sleep(roundTrip)
		return notShared
	}
	return respondAs(h.name, stream, h.snapshot)
}

func (h *distantHost) WatchIngress(_ *donav1.WatchIngressRequest, stream donav1.ControlPlane_WatchIngressServer) error {
	return respondAs(h.name, stream, &donav1.IngressRules{Rules: []*donav1.Ingress{{Service: "checkout", Host: "shop.test", PathPrefix: "/"}}})
}

func onlyAt(version uint64, id string) *donav1.ConfigSnapshot {
	return sealed(&donav1.ConfigSnapshot{Service: "checkout", Version: version,
		Endpoints: []*donav1.Endpoint{{Id: id, Address: id + ":80", Variant: "v1", LbWeight: 1}}})
}

// restartIngress starts an ingress under traffic, with hosts in the order in which it tries them. It
// returns when the first request was served, and the endpoints that have served any.
func restartIngress(t *testing.T, n *donatest.Network, dir string, names []string, current *donav1.ConfigSnapshot) (first time.Duration, served string) {
	var addresses []string
	for i, name := range names {
		h := &distantHost{name: name, snapshot: current}
		if name == "storeless" {
			h.snapshot = onlyAt(8, "storeless")
		}
		addresses = append(addresses, fmt.Sprintf("%s:%d", name, i+1))
		server := grpc.NewServer()
		donav1.RegisterControlPlaneServer(server, h)
		go server.Serve(n.Listen(addresses[i])) //nolint:errcheck // it ends with Stop
		defer server.Stop()
	}
	client, err := dona.Dial(t.Context(), strings.Join(addresses, ","), dona.WithCacheDir(dir), dona.WithCaller("edge", ""),
		dona.WithRandom(func() float64 { return 0.1 }), dona.WithDialer(func(ctx context.Context, address string) (net.Conn, error) {
			switch name, _, _ := strings.Cut(address, ":"); name {
			case "down":
				time.Sleep(roundTrip)
				return nil, syscall.ECONNREFUSED
			case "silent":
				<-ctx.Done()
				return nil, ctx.Err()
			}
			time.Sleep(3 * roundTrip) // TCP, TLS and HTTP/2
			return n.Dial(ctx, address)
		}))
	systest.Must(t, err)
	defer func() { _ = client.Close() }()
	transport := n.Transport()
	defer transport.CloseIdleConnections()
	ingress, err := client.Ingress(dona.IngressConfig{Transport: transport})
	systest.Must(t, err)

	var mu sync.Mutex
	var requests sync.WaitGroup
	start := time.Now()
	for range 200 {
		requests.Go(func() {
			response := httptest.NewRecorder()
			ingress.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "http://shop.test/", nil))
			mu.Lock()
			defer mu.Unlock()
			if response.Code == http.StatusOK && !strings.Contains(served, response.Body.String()) {
				if served == "" {
					first = time.Since(start)
				}
				served += response.Body.String()
			}
		})
		time.Sleep(25 * time.Millisecond)
	}
	requests.Wait()
	return first, served
}

func TestRestartUsesTheCacheOnlyWithoutAHost(t *testing.T) {
	for hosts, want := range map[string]struct {
		served   string
		from, to time.Duration
	}{
		"up":                      {"current", 0, 500 * time.Millisecond},
		"down,up":                 {"current", 0, time.Second},
		"silent,up":               {"current", 0, time.Second},
		"mute,up":                 {"current", 0, time.Second},
		"silent,silent,silent,up": {"current", 0, time.Second},
		"down,silent,mute,up":     {"current", 0, time.Second},
		"forbidden,up":            {"current", 0, time.Second},
		"storeless,up":            {"current", 0, 1500 * time.Millisecond},
		"silent,denying":          {"", 0, 0},
		"storeless":               {"storeless", 0, time.Second},
		"storeless,down":          {"storeless", 0, 3 * time.Second},
		"silent,storeless":        {"storeless", 0, 3 * time.Second},
		"down":                    {"cached", 0, 200 * time.Millisecond},
		"down,down,down":          {"cached", 0, time.Second},
		"silent":                  {"cached", 2 * time.Second, 2100 * time.Millisecond},
		"down,silent,mute":        {"cached", 2 * time.Second, 2100 * time.Millisecond},
		"forbidden":               {"cached", 2 * time.Second, 2100 * time.Millisecond},
	} {
		t.Run(hosts, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, dir := donatest.NewNetwork(t, donatest.Canary(1)), t.TempDir()
				for _, id := range []string{"cached", "storeless", "current"} {
					server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, id) })}
					go server.Serve(n.Listen(id + ":80")) //nolint:errcheck // it ends with Close
					defer server.Close()
				}
				restartIngress(t, n, dir, []string{"up"}, onlyAt(7, "cached"))
				first, served := restartIngress(t, n, dir, strings.Split(hosts, ","), onlyAt(9, "current"))
				if served != want.served || first < want.from || first > want.to {
					t.Errorf("served by %q after %v, want %+v", served, first, want)
				}
				time.Sleep(time.Second) // for the hosts' handlers
			})
		})
	}
}

func TestFirstSnapshotReplacesAHigherVersionOnDisk(t *testing.T) {
	dir := t.TempDir()
	for _, version := range []uint64{9, 3} {
		h := startHost(t)
		h.publish(checkout(version))
		c := dial(t, h.address, dona.WithCacheDir(dir))
		donatest.Until(t, "the host's version", func() bool { return c.Service("checkout").Status().Version == version })
		systest.Must(t, c.Close())
		h.stop()
		offline := dial(t, h.address, dona.WithCacheDir(dir)).Service("checkout")
		ready(t, offline)
		if got := offline.Status().Version; got != version {
			t.Errorf("the cache has version %d, want %d", got, version)
		}
	}
}
