package dona_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// delayedHost serves a network's snapshot after a delay, or else returns an error.
type delayedHost struct {
	*donatest.Network
	delay time.Duration
	err   error
}

func (h delayedHost) WatchConfig(req *donav1.WatchConfigRequest, stream donav1.ControlPlane_WatchConfigServer) error {
	if h.err != nil {
		return h.err
	}
	select {
	case <-time.After(h.delay):
		return h.Network.WatchConfig(req, stream)
	case <-stream.Context().Done():
		return nil
	}
}

func TestDefaultCacheAppliesOnlyWithoutAHost(t *testing.T) {
	t.Setenv("CACHE_DIRECTORY", t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		old, recreated := donatest.NewNetwork(t, donatest.Canary(1)), donatest.NewNetwork(t, donatest.Canary(3))
		old.Publish(donatest.Canary(2))
		ca := svidtest.NewCA(t, "example.org")
		// start returns the versions that a client has when it is ready and 5 s later; 0 = none.
		start := func(ca *svidtest.CA, h *delayedHost) (versions [2]uint64) {
			if h != nil {
				id := ca.Source("/host/h1")
				server := grpc.NewServer(grpc.Creds(credentials.NewTLS(tlsconfig.MTLSServerConfig(id, id, tlsconfig.AuthorizeAny()))))
				donav1.RegisterControlPlaneServer(server, h)
				go server.Serve(old.Listen("secure:1")) //nolint:errcheck // it ends with Stop
				defer server.Stop()
			}
			client, err := dona.Dial(t.Context(), "secure:1", dona.WithIdentity(ca.Source("/svc/web")), dona.WithDialer(old.Dial))
			systest.Must(t, err)
			defer func() { _ = client.Close() }()
			ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
			defer cancel()
			service := client.Service("checkout")
			if err := service.Ready(ctx); err != nil && !errors.Is(err, dona.ErrNoData) {
				t.Fatal(err)
			}
			versions[0] = service.Status().Version
			time.Sleep(5 * time.Second)
			versions[1] = service.Status().Version
			return versions
		}
		for _, step := range []struct {
			name string
			ca   *svidtest.CA
			host *delayedHost
			want [2]uint64
		}{
			{"first start", ca, &delayedHost{Network: old}, [2]uint64{2, 2}},
			{"no host", ca, nil, [2]uint64{2, 2}},
			{"another cluster at the address", svidtest.NewCA(t, "example.org"), nil, [2]uint64{0, 0}},
			{"a load balancer's 403", ca, &delayedHost{Network: old, err: status.Error(codes.PermissionDenied, "forbidden")}, [2]uint64{2, 2}},
			{"silent host of a recreated cluster", ca, &delayedHost{Network: recreated, delay: 3 * time.Second}, [2]uint64{2, 1}},
			{"no host after that", ca, nil, [2]uint64{1, 1}},
			{"slow host", ca, &delayedHost{Network: old, delay: 500 * time.Millisecond}, [2]uint64{2, 2}},
			{"denied", ca, &delayedHost{Network: old, err: notShared}, [2]uint64{0, 0}},
			{"no host after the denial", ca, nil, [2]uint64{0, 0}},
		} {
			if got := start(step.ca, step.host); got != step.want {
				t.Errorf("%s: got the versions %v, want %v", step.name, got, step.want)
			}
		}
	})
}
