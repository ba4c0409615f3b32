//go:build linux

package soak

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	heartbeat        = time.Second
	endpointLease    = 3 * heartbeat
	silentHostLease  = 4 * endpointLease // for the endpoints of a host that stopped writing
	certificateTTL   = 10 * time.Second
	snapshotValidity = 10 * time.Second // of a gateway
	upstreamTimeout  = 3 * time.Second
	halfOpenTimeout  = 40 * time.Second // not configurable in clients
)

const probeSettings = "plugins: {probe: {http: {env: {PROBE_ALLOW: loopback}}, proxy: {env: {PROBE_ALLOW: loopback}}}}\n"

func hostSettings(ttl time.Duration) string {
	return probeSettings + fmt.Sprintf(`identity.ttl: %s
identity.minTTL: 1s
session.heartbeat: %s
session.restart_grace: 5s
checks.interval: 2s
checks.timeout: 1s
`, ttl, heartbeat)
}

// instance is an application under dona register, or an upstream proxy.
type instance struct{ name, service, variant, region string }

var (
	hostNames = []string{"host-a", "host-b"}
	callers   = []string{"proxy", "sdk", "gateway"}
	services  = []string{"shop", "web"}
	upstreams = []instance{{"upstream-1", "egress", "v1", "eu"}, {"upstream-2", "egress", "v1", "eu"}}
)

// instances lists the applications. Both services may be served only in eu. shop
// gets a bad rollout and web a good one; web's variant old was rolled back earlier.
func instances(replicas int) []instance {
	all := []instance{
		{"shop-us", "shop", "v1", "us"}, {"shop-bad", "shop", "bad", "eu"},
		{"web-1", "web", "v1", "eu"}, {"web-good", "web", "good", "eu"}, {"web-old", "web", "old", "eu"},
	}
	for i := range replicas {
		all = append(all, instance{fmt.Sprint("shop-", i+1), "shop", "v1", "eu"})
	}
	return all
}

// deployment is the system under test.
type deployment struct {
	*systest.Cluster
	t        *testing.T
	scenario scenario
	history  *history

	processes  map[string]*systest.Process
	links      map[string][]*systest.Relay // by FROM>TO
	addresses  map[string]string           // where callers and instances accept requests
	identities []string                    // directories that must stay renewed
	keys       map[string]string           // contents of the hosts' key files, by path
	poolConfig string
	site       *site              // nil without automatic rollouts
	boundary   *boundary          // nil unless the scenario has one
	replica    *systest.Redis     // only of replicatedStore
	sentinels  *redistest.Group   // only of sentinelStore
	network    *redistest.Network // of sentinels, if a fault partitions them

	operating sync.Mutex   // serializes rollouts and the recovery of the store
	unhealed  atomic.Int32 // faults that have not ended
	disturbed atomic.Bool  // from the first fault until recovered is set
	recovered atomic.Bool  // hosts, endpoints and identities have converged
}

// newDeployment starts only the store and the hosts.
func newDeployment(t *testing.T, programs string, s scenario) *deployment {
	d := &deployment{
		t: t, scenario: s, history: newHistory(s),
		processes: map[string]*systest.Process{}, links: map[string][]*systest.Relay{}, addresses: map[string]string{},
	}
	d.startCluster(systest.New(t, programs))
	return d
}

func deploy(t *testing.T, programs string, s scenario) *deployment {
	d := newDeployment(t, programs, s)
	d.addLink("operator", d.Operator)
	d.keys = d.readKeys()
	if s.hasBoundary() {
		d.boundary = newBoundary(d)
	}
	d.startUpstreams()
	for _, i := range instances(s.replicas) {
		d.startInstance(i)
	}
	systest.Eventually(t, d.endpointsListed)
	for _, command := range d.configuration(nil) {
		d.configureOnceStarted(command)
	}
	d.MustDona("rollout start web --stable v1 --canary old --steps 50,100 --step 10m")
	d.MustDona("rollout rollback web")
	d.createKillSwitches()
	d.site = deploySite(d)
	d.startClients()
	return d
}

// startCluster starts the scenario's store and its hosts.
func (d *deployment) startCluster(system *systest.System) {
	settings := hostSettings(d.scenario.ttl)
	hosts := d.scenario.hosts()
	switch d.scenario.store {
	case embeddedStore:
		d.Cluster = system.StartClusterOn(nil, settings, hosts...)
	case redisStore:
		d.Cluster = system.StartRelayedCluster(settings, hosts...)
		for _, h := range d.Hosts {
			d.links[h.Name+">redis"] = []*systest.Relay{h.Store}
			d.links["peers>"+h.Name] = []*systest.Relay{h.Peers}
		}
	case replicatedStore:
		master := system.StartRedis()
		d.replica = system.StartReplica(master)
		d.Cluster = system.StartClusterOn(master, settings+"store.redis.replicas: 1\n", hosts...)
	case sentinelStore:
		storeURL := d.startSentinels(system)
		d.Cluster = system.StartClusterAt(storeURL, settings+"store.redis.replicas: 2\n", hosts...)
	}
	if d.Redis != nil {
		d.processes["redis"] = d.Redis.Process
	}
	for _, h := range d.Hosts {
		d.processes[h.Name] = h.Process
	}
}

// configureOnceStarted runs a command that requires the hosts' probe plugins to have started.
func (d *deployment) configureOnceStarted(command string) {
	systest.Settle(d.t, func() (err error) {
		systest.Until(d.t, "the plugins to start", func() bool {
			_, err = d.Dona("--timeout " + systest.Patience.String() + " " + command)
			return err == nil || !strings.Contains(err.Error(), "has not started yet")
		})
		return err
	})
}

func (d *deployment) addLink(from string, link *systest.Link) *systest.Link {
	for i, h := range d.Hosts {
		d.links[from+">"+h.Name] = []*systest.Relay{link.GRPC[i], link.Bootstrap[i]}
	}
	return link
}

func (d *deployment) start(name string, env []string, program string, args ...string) {
	d.processes[name] = d.Start(name, env, program, args...)
}

func (d *deployment) enroll(name, path string) string {
	dir := d.Enroll(name, path)
	d.identities = append(d.identities, dir)
	return dir
}

// expose returns the address at which callers and the observer reach an instance.
func (d *deployment) expose(name, address string) string {
	ip := localIP
	if d.history.instance(name).region == "us" {
		ip = foreignIP
	}
	relay := d.RelayOn(ip, address)
	d.links["callers>"+name], d.addresses[name] = []*systest.Relay{relay}, relay.Address
	return relay.Address
}

func (d *deployment) self() string {
	path, err := os.Executable()
	systest.Must(d.t, err)
	return path
}

func (d *deployment) startInstance(i instance) {
	address := d.Address()
	d.start(i.name, d.addLink(i.name, d.Link()).Env(), d.Program("dona"), "register", i.service,
		"--identity", d.enroll(i.name, "svc/"+i.service), "--id", i.name, "--variant", i.variant, "--region", i.region,
		"--address", d.expose(i.name, address), "--health", "http://"+address+"/local", "--health-timeout", "1s",
		"--", d.self(), "app", i.name, i.variant, address, d.Path())
}

// startUpstreams starts forward proxies that each lead to a target of their own,
// so that a response identifies the proxy.
func (d *deployment) startUpstreams() {
	var list []string
	for _, u := range upstreams {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, u.name) }))
		d.t.Cleanup(server.Close)
		target := server.Listener.Addr().String()
		p := proxytest.Start(d.t, proxytest.Options{
			Protocol: controlplanev1.Proxy_PROTOCOL_HTTP,
			Hosts:    map[string]string{"egress.test:80": target, "new.test:80": target, "dodona-check.invalid:443": target},
		}).Proxy()
		list = append(list, fmt.Sprintf("%q", d.expose(u.name, fmt.Sprintf("%s:%d", p.GetHost(), p.GetPort()))))
	}
	d.poolConfig = fmt.Sprintf(`cluster: {id: default}
upstreams:
  - {name: vendor, protocol: http, shared: %t, allowAddresses: [loopback], source: {type: static, proxies: [%s]}}
routings:
  - {name: all, match: {hosts: [egress.test]}, upstreams: [{name: vendor}]}
allocation:
  snapshotValidity: %s
  maxStaleAge: %[3]s
  safetyMargin: 1s
  sessionTTL: 6s
`, !d.scenario.exclusive, strings.Join(list, ", "), snapshotValidity)
	if !d.scenario.exclusive {
		d.poolConfig += "  outageGrace: 1h\n"
	}
	d.Write("pool.yaml", d.poolConfig)
}

// startAgent enrolls a client and keeps its identity renewed. The agent shares the
// client's link.
func (d *deployment) startAgent(name, path string) (link *systest.Link, identityDir string) {
	link, identityDir = d.addLink(name, d.Link()), d.enroll(name, path)
	d.start(name+"-agent", link.Env(), d.Program("dona"), "svid", "agent", "--socket", d.Path(name+".sock"), "--out", identityDir, "--ca-file", d.Bundle)
	return link, identityDir
}

func (d *deployment) startClients() {
	for _, name := range slices.Concat(callers, []string{"checker"}) {
		d.addresses[name] = d.Address()
	}
	d.start("proxy", d.addLink("proxy", d.Link()).Env(), d.Program("dona"), "proxy", "--identity", d.enroll("proxy", "svc/edge"),
		"--listen", d.addresses["proxy"], "--cache-dir", d.Path("proxy.cache"), "--upstream-timeout", upstreamTimeout.String(), "--region", d.localRegion())

	link, dir := d.startAgent("sdk", "svc/client")
	d.start("sdk", link.Env(), d.self(), "sdk", d.addresses["sdk"], dir, d.Path("sdk.cache"), d.Path(sdkClock), d.localRegion())

	const files = "{cert: %[1]s/cert.pem, key: %[1]s/key.pem, ca: %[1]s/bundle.pem}"
	link, dir = d.startAgent("gateway", "prod/worker/gateway")
	config := "controlPlane: {gatewayTLS: " + files + "}\ngateway: {upstreams: {allow: [loopback]}, limits: {response: %[2]s, drain: 5s}}\n"
	d.start("gateway", nil, d.Program("proxy-gateway"), "-control-plane", link.Hosts(), "-listen", d.addresses["gateway"],
		"-config", d.Write("gateway.yaml", fmt.Sprintf(config, dir, upstreamTimeout)))

	link, dir = d.startAgent("checker", "prod/checker/checker")
	config = "controlPlane: {checkerTLS: " + files + "}\n" + probeSettings
	d.start("checker", nil, d.Program("proxy-checker"), "-control-plane", link.Hosts(), "-admin-listen", d.addresses["checker"],
		"-auto-identity", "-config", d.Write("checker.yaml", fmt.Sprintf(config, dir)))
}

// background runs tasks until the returned function is called, and waits for them.
func (d *deployment) background(tasks ...func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(d.t.Context())
	var all sync.WaitGroup
	for _, task := range tasks {
		all.Go(func() { task(ctx) })
	}
	return func() {
		cancel()
		all.Wait()
	}
}
