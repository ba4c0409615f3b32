package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/process/spawn"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// site is one server under test (a host or etcd) with its store and its clients.
type site struct {
	ctx     context.Context // ends at close
	cancel  context.CancelFunc
	dir     string
	address string
	metrics string   // the address of its HTTP listener
	others  []string // the addresses of further hosts
	program string   // of the host; empty = built from this tree
	spawner *spawn.Spawner
	server  *spawn.Child
	command []string // of the host
	admin   donav1.ControlPlaneClient

	redis    *goredis.Client // nil with the embedded store
	redisPID int

	mu       sync.Mutex
	clients  []*dona.Client
	cleanups []func()
}

// withSite runs a measurement on a new site and removes the site afterwards.
func withSite(measure func(*site) error) error {
	dir, err := os.MkdirTemp("", "fleet")
	if err != nil {
		return err
	}
	s := &site{dir: dir, spawner: spawn.New(spawn.Environ(os.Environ(), dir))}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	defer s.close()
	if s.address, err = loopback.Free(); err != nil {
		return err
	}
	id, err := newFleetIdentity("host/bench")
	if err != nil {
		return err
	}
	if err := identity.Save(s.path("id"), &identity.SVID{X509: id.SVID, Bundle: id.Bundle}); err != nil {
		return err
	}
	if err := measure(s); err != nil {
		return fmt.Errorf("%w (%s)", err, spawn.Tail(s.path("server.log")))
	}
	return nil
}

func (s *site) close() {
	s.cancel()
	s.spawner.KillAll()
	s.spawner.Close()
	var wg sync.WaitGroup
	for _, c := range s.clients {
		wg.Go(func() { _ = c.Close() })
	}
	wg.Wait()
	for _, cleanup := range slices.Backward(s.cleanups) {
		cleanup()
	}
	_ = os.RemoveAll(s.dir)
}

func (s *site) atClose(cleanup func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cleanups = append(s.cleanups, cleanup)
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) spawn(name string, command ...string) (*spawn.Child, error) {
	log, err := os.Create(s.path(name + ".log"))
	if err != nil {
		return nil, err
	}
	return s.spawner.Start(command[0], command[0], command[1:], nil, log)
}

// buildFleetHost builds dona-host once for all sites and returns its path.
var buildFleetHost = sync.OnceValues(func() (string, error) {
	dir, err := filepath.Abs(repositoryRoot + "/.cache/bench")
	if err != nil {
		return "", err
	}
	return filepath.Join(dir, "dona-host"), build(dir, "-buildvcs=false", "./cmd/dona-host")
})

// startHost runs a host with default settings, except that it may probe loopback.
func (s *site) startHost(store string) error {
	program, err := buildFleetHost()
	if err != nil {
		return err
	}
	if store == "redis" {
		if store, err = s.startRedis(); err != nil {
			return err
		}
	}
	if err := os.WriteFile(s.path("dona.yaml"), []byte("plugins: {probe: {proxy: {env: {PROBE_ALLOW: loopback}}}}\n"), 0o600); err != nil {
		return err
	}
	if s.metrics, err = loopback.Free(); err != nil {
		return err
	}
	s.command = []string{cmp.Or(s.program, program), "--config", s.path("dona.yaml"), "--store", store, "--data-dir", s.path("data"),
		"--grpc-listen", s.address, "--http-listen", "127.0.0.1:0", "--http-ops-listen", s.metrics, "--debug-socket", s.path("debug")}
	if *fleetPlain {
		s.command = append(s.command, "--dev")
	} else {
		s.command = append(s.command, "--identity-dir", s.path("id"), "--bootstrap-listen", "127.0.0.1:0")
	}
	conn, err := s.dial("admin/bench")
	if err != nil {
		return err
	}
	s.admin = donav1.NewControlPlaneClient(conn)
	return s.runHost()
}

func (s *site) runHost() (err error) {
	if s.server, err = s.spawn("server", s.command...); err != nil {
		return err
	}
	return awaitHost(s.admin)
}

func awaitHost(admin donav1.ControlPlaneClient) error {
	return retry(time.Minute, 100*time.Millisecond, func(ctx context.Context) error {
		_, err := admin.ListServices(ctx, &donav1.ListServicesRequest{})
		return err
	})
}

func (s *site) startRedis() (url string, err error) {
	address, err := loopback.Free()
	if err != nil {
		return "", err
	}
	host, port, _ := net.SplitHostPort(address)
	server, err := s.spawn("redis", "redis-server", "--bind", host, "--port", port, "--dir", s.dir, "--save", "",
		"--appendonly", "yes", "--appendfsync", "always", "--maxmemory-policy", "noeviction")
	if err != nil {
		return "", err
	}
	s.redis, s.redisPID = goredis.NewClient(&goredis.Options{Addr: address, Protocol: 2}), server.PID()
	s.atClose(func() { _ = s.redis.Close() })
	return "redis://" + address, retry(time.Minute, 50*time.Millisecond, func(ctx context.Context) error { return s.redis.Ping(ctx).Err() })
}

// dial returns an mTLS connection with the identity of a SPIFFE path.
func (s *site) dial(path string) (*grpc.ClientConn, error) { return s.dialTarget(s.address, path) }

func (s *site) dialTarget(target, path string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	id, err := newFleetIdentity(path)
	if err != nil {
		return nil, err
	}
	creds := credentials.NewTLS(identity.ClientTLS(id))
	if *fleetPlain {
		creds = insecure.NewCredentials()
	}
	conn, err := grpc.NewClient(target, append(options, grpc.WithTransportCredentials(creds))...)
	if err == nil {
		s.atClose(func() { _ = conn.Close() })
	}
	return conn, err
}

// client returns an SDK client of a service, with its own connection.
func (s *site) client(service string) (*dona.Client, error) { return s.clientIn(fleetRegion, service) }

func (s *site) clientIn(region, service string) (*dona.Client, error) {
	id, err := newFleetIdentity("svc/" + service)
	if err != nil {
		return nil, err
	}
	options := []dona.Option{dona.WithIdentity(id), dona.WithCaller(service, region), dona.WithoutCache()}
	if *fleetPlain { // the dialer keeps it from sharing a connection
		options[0] = dona.WithDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		})
	}
	c, err := dona.Dial(s.ctx, strings.Join(append([]string{s.address}, s.others...), ","), options...)
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.clients = append(s.clients, c)
	}
	return c, err
}
