package client_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/test/bufconn"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/testing/reasontest"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var (
	errRevoked = reasontest.Error(codes.Unauthenticated, protocol.Revoked, "revoked")
	errExpired = reasontest.Error(codes.Unauthenticated, protocol.StaleCertificate, "expired")
)

const hostLatency = 10 * time.Millisecond

// behavior is how a watchHost responds to every kind of watch.
type behavior struct {
	err       error  // ends the stream before any message; io.EOF closes it without an error
	storeless bool   // the message is marked as stale
	mute      bool   // no message is sent
	slow      bool   // the client takes a second to decode the message
	name      string // the only caller that is admitted, and the host name of the only ingress rule
}

type watchHost struct {
	donav1.UnimplementedControlPlaneServer
	donav1.UnimplementedSharingServer
	behavior atomic.Pointer[behavior]
	attempts atomic.Int32
	server   *grpc.Server
}

// slowCompressor delays a message after the client has received it, as a busy process can.
type slowCompressor struct{}

func init() { encoding.RegisterCompressor(slowCompressor{}) }

func (slowCompressor) Name() string { return "slow" }

func (slowCompressor) Compress(w io.Writer) (io.WriteCloser, error) { return nopCloser{w}, nil }

func (slowCompressor) Decompress(r io.Reader) (io.Reader, error) {
	time.Sleep(time.Second)
	return r, nil
}

type nopCloser struct{ io.Writer }

func (nopCloser) Close() error { return nil }

func respond[M any](h *watchHost, stream grpc.ServerStreamingServer[M], message func(name string) *M) error {
	h.attempts.Add(1)
	b := h.behavior.Load()
	err := b.err
	switch {
	case b.storeless:
		err = stream.SetHeader(metadata.Pairs("dona-stale", "1"))
	case b.slow:
		err = grpc.SetSendCompressor(stream.Context(), "slow")
	}
	time.Sleep(hostLatency)
	if err == nil && !b.mute {
		err = stream.Send(message(b.name))
	}
	for err == nil && h.behavior.Load() == b && stream.Context().Err() == nil {
		time.Sleep(hostLatency)
	}
	if err == io.EOF { //nolint:errorlint // it is never wrapped
		return nil
	}
	return err
}

func (h *watchHost) WatchConfig(_ *donav1.WatchConfigRequest, stream donav1.ControlPlane_WatchConfigServer) error {
	return respond(h, stream, func(string) *donav1.ConfigSnapshot { return checkout(7, "") })
}

func (h *watchHost) WatchIngress(_ *donav1.WatchIngressRequest, stream donav1.ControlPlane_WatchIngressServer) error {
	return respond(h, stream, func(name string) *donav1.IngressRules {
		return &donav1.IngressRules{Rules: []*donav1.Ingress{{Service: "checkout", Host: name}}}
	})
}

func (h *watchHost) WatchCallers(_ *donav1.WatchCallersRequest, stream donav1.Sharing_WatchCallersServer) error {
	return respond(h, stream, func(name string) *donav1.CallerList {
		return &donav1.CallerList{Service: "pay", Consumers: []string{name}}
	})
}

// A cluster is a client of the service pay and its hosts, in memory and under synctest.
type cluster struct {
	t      *testing.T
	ca     *svidtest.CA
	client *client.Client
	hosts  []*watchHost

	mu       sync.Mutex
	warnings strings.Builder
}

// startCluster starts hosts that the client tries in order. Its delays are a tenth of their limits.
func startCluster(t *testing.T, cacheDir string, behaviors ...behavior) *cluster {
	c := &cluster{t: t, ca: svidtest.NewCA(t, "example.org")}
	listeners := map[string]*bufconn.Listener{}
	var addresses []string
	for i, b := range behaviors {
		h := &watchHost{server: grpc.NewServer(grpc.WaitForHandlers(true))}
		h.behavior.Store(&b)
		donav1.RegisterControlPlaneServer(h.server, h)
		donav1.RegisterSharingServer(h.server, h)
		address, listener := fmt.Sprintf("host:%d", i+1), bufconn.Listen(1<<16)
		go h.server.Serve(listener) //nolint:errcheck // it ends with Stop
		listeners[address] = listener
		addresses = append(addresses, address)
		c.hosts = append(c.hosts, h)
	}
	options := client.DefaultOptions()
	options.Private, options.CacheDir, options.Identity = true, cacheDir, c.ca.Source("/svc/pay")
	options.Random = func() float64 { return 0.1 }
	options.Log = slog.New(slog.NewTextHandler(c, &slog.HandlerOptions{Level: slog.LevelWarn}))
	options.Dialer = func(ctx context.Context, address string) (net.Conn, error) {
		return listeners[address].DialContext(ctx)
	}
	var err error
	c.client, err = client.Dial(t.Context(), strings.Join(addresses, ","), options)
	c.must(err)
	t.Cleanup(c.stop)
	return c
}

func (c *cluster) stop() {
	_ = c.client.Close() // the hosts accept no reports
	for _, h := range c.hosts {
		h.server.Stop()
	}
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) Write(line []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.warnings.Write(line)
}

func (c *cluster) logged() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.warnings.String()
}

// serve starts the watch of callers, and returns a function that authorizes a caller.
func (c *cluster) serve() (admit func(caller string) error) {
	server, err := c.client.NewServer(mtls.ServerConfig{})
	c.must(err)
	return func(caller string) error {
		peer := mtls.PeerOf(&tls.ConnectionState{PeerCertificates: c.ca.Issue("/svc/" + caller).Certificates})
		_, err := server.Admit(mtls.Call{Origin: mtls.Origin{Address: &net.TCPAddr{}, Peer: peer}})
		return err
	}
}

func (c *cluster) watchIngress(apply func(name string)) *client.IngressWatch {
	w := c.client.NewIngressWatch(nil, 5*time.Second, func(rules []*donav1.Ingress) error {
		apply(rules[0].Host)
		return nil
	})
	c.must(c.client.Go(w.Run))
	return w
}

// forEachWatch passes test a function that starts one kind of watch, and returns its problem.
func forEachWatch(t *testing.T, test func(t *testing.T, start func(*cluster) (problem func() error))) {
	for kind, start := range map[string]func(*cluster) func() error{
		"service": func(c *cluster) func() error {
			svc := c.client.Service("checkout")
			return func() error { return svc.Status().Problem }
		},
		"ingress": func(c *cluster) func() error { return c.watchIngress(func(string) {}).Problem },
		"callers": func(c *cluster) func() error {
			admit := c.serve()
			return func() error { return admit("web") }
		},
	} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, start) })
		})
	}
}

func TestBackoffDoesNotGrowWhileTheHostIsUp(t *testing.T) {
	for name, b := range map[string]behavior{"no store": {storeless: true}, "expired certificate": {err: errExpired}} {
		t.Run(name, func(t *testing.T) {
			forEachWatch(t, func(t *testing.T, start func(*cluster) func() error) {
				c := startCluster(t, "", b)
				start(c)
				time.Sleep(time.Minute)
				if n := c.hosts[0].attempts.Load(); n < 110 || n > 120 {
					t.Errorf("%d attempts in a minute, want one every 0.5 s", n)
				}
			})
		})
	}
}

func TestClosedStreamIsExplained(t *testing.T) {
	forEachWatch(t, func(t *testing.T, start func(*cluster) func() error) {
		problem := start(startCluster(t, "", behavior{err: io.EOF}))
		time.Sleep(time.Second)
		if got := fmt.Sprint(problem()); !strings.Contains(got, "host host:1: the host closed the stream") {
			t.Errorf("the problem is %q", got)
		}
	})
}

func TestExpiredConnectionIsNoWarning(t *testing.T) {
	forEachWatch(t, func(t *testing.T, start func(*cluster) func() error) {
		c := startCluster(t, "", behavior{err: errExpired})
		problem := start(c)
		time.Sleep(time.Second)
		if log := c.logged(); log != "" {
			t.Errorf("the log has %q", log)
		}
		if got := fmt.Sprint(problem()); !strings.Contains(got, "expired") {
			t.Errorf("the problem is %q", got)
		}
	})
}

// A denial shows that a host is up, so a watch that starts later must wait for it too.
func TestRevokedClientDoesNotStartFromTheCache(t *testing.T) {
	for name, hosts := range map[string][]behavior{
		"first host": {{err: errRevoked}},
		"probe":      {{mute: true}, {err: errRevoked}},
	} {
		t.Run(name, func(t *testing.T) {
			forEachWatch(t, func(t *testing.T, start func(*cluster) func() error) {
				dir := t.TempDir()
				before := startCluster(t, dir, behavior{})
				before.must(before.client.Service("checkout").Ready(t.Context()))
				before.stop()

				c := startCluster(t, dir, hosts...)
				start(c)
				time.Sleep(3 * time.Second)
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				err := c.client.Service("checkout").Ready(ctx)
				if !strings.Contains(fmt.Sprint(err), "no access to service checkout: revoked") {
					t.Errorf("Ready returns %v, want the denial", err)
				}
			})
		})
	}
}

func TestResponseOfAnAbandonedHostIsIgnored(t *testing.T) {
	hosts := []behavior{{name: "old", slow: true}, {name: "new"}}
	t.Run("ingress", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, t.TempDir(), hosts...)
			w := c.watchIngress(func(name string) {
				if name != "new" {
					t.Errorf("the rule of %s was applied", name)
				}
			})
			c.must(w.Ready(t.Context()))
			time.Sleep(2 * time.Second)
		})
	})
	t.Run("callers", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, t.TempDir(), hosts...)
			admit := c.serve()
			for range 2 * time.Second / hostLatency {
				if admit("old") == nil {
					t.Fatal("a caller from the abandoned host's list is admitted")
				}
				time.Sleep(hostLatency)
				synctest.Wait()
			}
			c.must(admit("new"))
		})
	})
}

func TestServerUsesTheListOfAHostWithoutAStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, t.TempDir(), behavior{storeless: true, name: "web"})
		admit := c.serve()
		time.Sleep(time.Second)
		c.must(admit("web"))
		if log := c.logged(); strings.Contains(log, "rejecting all") {
			t.Errorf("the server admits its callers, but logs %q", log)
		}
	})
}

func TestServerKeepsItsListWhileTheWatchFails(t *testing.T) {
	for name, failure := range map[string]behavior{
		"revoked":             {err: errRevoked},
		"no store":            {storeless: true, name: "*"},
		"expired certificate": {err: errExpired},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				expectOnly := func(admit func(string) error, admitted, rejected string) {
					t.Helper()
					time.Sleep(3 * time.Second)
					if admit(admitted) != nil || admit(rejected) == nil {
						t.Errorf("want only %s admitted, got %v, and for %s %v", admitted, admit(admitted), rejected, admit(rejected))
					}
				}
				dir := t.TempDir()
				c := startCluster(t, dir, behavior{name: "web"})
				admit := c.serve()
				expectOnly(admit, "web", "batch")
				c.hosts[0].behavior.Store(&failure)
				expectOnly(admit, "web", "batch")
				c.stop()

				restarted := startCluster(t, dir, failure)
				admit = restarted.serve()
				expectOnly(admit, "web", "batch")
				restarted.hosts[0].behavior.Store(&behavior{name: "batch"})
				expectOnly(admit, "batch", "web")
			})
		})
	}
}
