//go:build linux

package rollouts

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// site is a service with automatic rollouts, whose versions run under dona run.
type site struct {
	*systest.Cluster
	t        *testing.T
	identity string
	visited  string // a URL that awaitVariant requests before each poll
}

func newSite(t *testing.T, c *systest.Cluster, standby string) *site {
	c.MustDona("apply -f", c.Write("web.yaml", "service: web\nrollout: {auto: true, standby: "+standby+"}"))
	return &site{Cluster: c, t: t, identity: c.Enroll("web", "svc/web")}
}

func (s *site) run(name, variant string) *systest.Process {
	return s.Start(name, s.Link().Env(), s.Program("dona"), "run", "web", "--identity", s.identity, "--variant", variant, "--region", "eu",
		"--drain-timeout", "10m", "--", systest.Tool(s.t, "python3"), "-m", "http.server", "--bind", "127.0.0.1", "--directory", s.t.TempDir(), "{port}")
}

// startProxy returns once the host knows that the proxy has a snapshot.
func (s *site) startProxy(name string, link *systest.Link, proxies uint32) (_ *systest.Process, url string) {
	address := s.Address()
	p := s.Start(name, link.Env(), s.Program("dona"), "proxy", "--identity", s.Enroll(name, "svc/"+name), "--service", "web", "--listen", address)
	s.awaitProxies(proxies)
	return p, "http://" + address
}

func (s *site) awaitProxies(proxies uint32) {
	systest.Eventually(s.t, func() error {
		status, err := s.api().GetStatus(s.t.Context(), &donav1.GetStatusRequest{Service: "web"})
		if err == nil && status.GetWatchers().GetOnCurrentVersion() != proxies {
			err = fmt.Errorf("watchers: %v", status.GetWatchers())
		}
		return err
	})
}

func (s *site) api() donav1.ControlPlaneClient { return donav1.NewControlPlaneClient(s.Hosts[0].Conn) }

// awaitVariant waits until a variant's state or reason contains text. The variant must not be told to stop.
func (s *site) awaitVariant(variant, text string) {
	s.t.Helper()
	systest.Eventually(s.t, func() error {
		if s.visited != "" {
			systest.Get(s.visited)
		}
		ctx, cancel := context.WithCancel(s.t.Context())
		defer cancel()
		stream, err := donav1.NewVariantsClient(s.Hosts[0].Conn).WatchVariant(ctx, &donav1.WatchVariantRequest{Service: "web", Variant: variant})
		if err != nil {
			return err
		}
		status, err := stream.Recv()
		if status.GetStop() {
			s.t.Fatalf("%s was told to stop: %s", variant, status.GetReason())
		}
		if got := status.GetState().String() + ": " + status.GetReason(); err == nil && !strings.Contains(got, text) {
			err = fmt.Errorf("%s is %s; want %s", variant, got, text)
		}
		return err
	})
}

// release starts a variant and promotes it.
func (s *site) release(variant string) *systest.Process {
	p := s.run(variant, variant)
	p.WaitForOutput("endpoint registered")
	s.awaitVariant(variant, "ROLLING_OUT")
	s.MustDona("rollout promote web --all")
	return p
}

func (s *site) requireServes(url string) {
	s.t.Helper()
	if status, body := systest.Get(url); status != http.StatusOK {
		s.t.Fatalf("the proxy responds with %d: %s", status, body)
	}
}

func TestStopWaitsForACutOffCaller(t *testing.T) {
	systest.Long(t)
	s := newSite(t, systest.New(t, systest.Programs(t)).StartClusterOn(nil, "", "a"), "1s")
	v1 := s.run("v1", "v1")
	s.awaitVariant("v1", "SERVING")
	link := s.Link()
	_, url := s.startProxy("cut", link, 1)
	stopped, _ := s.startProxy("stopped", s.Link(), 2)
	stopped.Stop(systest.Patience)

	link.GRPC[0].Impair(systest.Impairment{Drop: true}, systest.Impairment{Drop: true})
	s.release("v2")
	s.awaitVariant("v1", "1 caller has not confirmed the weights")
	s.requireServes(url)

	link.GRPC[0].Impair(systest.Impairment{}, systest.Impairment{})
	if code := v1.Wait(); code != 0 {
		t.Errorf("v1 exited with %d", code)
	}
	s.requireServes(url)
}

func TestDrainWaitsForACallerAfterAHostRestart(t *testing.T) {
	systest.Long(t)
	s := newSite(t, systest.New(t, systest.Programs(t)).StartClusterOn(nil, "", "a"), "10m")
	old := s.run("old", "v1")
	s.awaitVariant("v1", "SERVING")
	link := s.Link()
	_, url := s.startProxy("slow", link, 1)

	link.GRPC[0].Impair(systest.Impairment{Drop: true}, systest.Impairment{Drop: true})
	s.Hosts[0].Stop(systest.Patience)
	s.Hosts[0].Launch()
	s.run("new", "v1").WaitForOutput("endpoint registered")
	systest.Until(t, "the old instance has registered again", func() bool { return strings.Count(old.Output(), "endpoint registered") > 1 })
	old.Signal(syscall.SIGTERM)
	systest.Until(t, "the drain waits or ends", func() bool {
		exited, _ := old.Exited()
		return exited || strings.Contains(old.Output(), "waiting for clients to reconnect")
	})
	s.requireServes(url)

	link.GRPC[0].Impair(systest.Impairment{}, systest.Impairment{})
	old.WaitForOutput("endpoint drained")
	s.requireServes(url)
}

func TestDrainDoesNotWaitForARestartedProxy(t *testing.T) {
	systest.Long(t)
	s := newSite(t, systest.New(t, systest.Programs(t)).StartClusterOn(nil, "", "a"), "10m")
	instance := s.run("v1", "v1")
	s.awaitVariant("v1", "SERVING")
	proxy, _ := s.startProxy("proxy", s.Link(), 1)

	s.Hosts[0].Stop(systest.Patience)
	proxy.Stop(systest.Patience)
	s.Hosts[0].Launch()
	systest.Must(t, proxy.Start())
	systest.Until(t, "the instance has registered again", func() bool { return strings.Count(instance.Output(), "endpoint registered") > 1 })
	s.awaitProxies(1)
	instance.Signal(syscall.SIGTERM)
	systest.Until(t, "the instance exits", func() bool {
		exited, _ := instance.Exited()
		if strings.Contains(instance.Output(), "waiting for clients to reconnect") {
			t.Fatal("the drain waits for the proxy's previous process")
		}
		return exited
	})
}

func TestUnreplicatedRollbackStopsNothing(t *testing.T) {
	systest.Long(t)
	system := systest.New(t, systest.Programs(t))
	master := system.StartRedis()
	replica := system.StartReplica(master)
	s := newSite(t, system.StartClusterOn(master, "store.redis.replicas: 1\n", "a"), "10m")
	s.run("v1", "v1")
	s.awaitVariant("v1", "SERVING")
	v2 := s.release("v2")
	s.awaitVariant("v1", "STANDBY")
	_, s.visited = s.startProxy("proxy", s.Link(), 1) // requests verify the rollback

	replica.Kill()
	s.MustDona("rollout rollback web --to v1")
	s.awaitVariant("v2", "not stopped yet: the store's replicas have not confirmed the decision")

	systest.Must(t, replica.Start())
	if code := v2.Wait(); code != 6 {
		t.Errorf("v2 exited with %d", code)
	}
}

// A residency rule makes every report a durable write.
func TestBadCanaryIsRolledBackWithoutReplicas(t *testing.T) {
	systest.Long(t)
	system := systest.New(t, systest.Programs(t))
	master := system.StartRedis()
	replica := system.StartReplica(master)
	s := newSite(t, system.StartClusterOn(master, "store.redis.replicas: 1\n", "a"), "10m")
	s.MustDona("apply -f", s.Write("web.yaml", "service: web\npolicy: {residency: {allowed_regions: [eu], rule_id: eu-only}}\nrollout: {auto: true, gate: sequential, steps: [50, 100], step: 10m}"))
	s.run("v1", "v1")
	s.awaitVariant("v1", "SERVING")
	_, url := s.startProxy("proxy", s.Link(), 1)
	broken := systest.Serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) })
	s.Start("v2", s.Link().Env(), s.Program("dona"), "register", "web", "--identity", s.identity, "--variant", "v2", "--region", "eu", "--address", broken)
	systest.Eventually(t, func() error {
		status, err := s.api().GetStatus(t.Context(), &donav1.GetStatusRequest{Service: "web"})
		weights := status.GetConfig().GetWeights()
		if err == nil && (len(weights) != 2 || weights[0].Weight != 50) {
			err = fmt.Errorf("weights: %v", weights)
		}
		return err
	})

	replica.Kill()
	systest.Until(t, "the host misses its replica", func() bool {
		return strings.Contains(string(s.MustDona("store info")), "durable writes are rejected")
	})
	s.visited = url
	s.awaitVariant("v2", "QUARANTINED")
}
