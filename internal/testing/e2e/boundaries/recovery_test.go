//go:build linux

package boundaries

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// A bank has services that run only in us-east, each behind one kind of rule. No preference for the
// caller's own region can hide that a rule is lost.
type bank struct{ *shop }

// bankCalls are the calls that changeRules decides.
var bankCalls = []struct {
	caller, region, service string
	allowed                 bool
}{
	{"blog", euWest, "ledger", false},  // the boundary
	{"blog", euWest, "rates", false},   // an exception that was withdrawn
	{"blog", usEast, "archive", false}, // a residency policy
	{"blog", usEast, "vault", false},   // a sharing list
	{"blog", usEast, "news", true},     // a sharing list that was removed
	{"teller", usEast, "vault", true},
}

func newBank(s *shop) bank {
	for _, service := range []string{"ledger", "rates", "archive", "vault", "news"} {
		s.deploy(service, "v1", usEast)
	}
	s.dona("region set us-east --network 127.3.0.0/16")
	s.dona("region set eu-west --network 127.1.0.0/16")
	s.dona("policy set rates --cross-boundary")
	s.dona("policy set archive --region eu-west,us-east")
	s.dona("share set vault --consumer teller --consumer blog")
	s.dona("share set news --consumer teller")
	s.dona("ingress set news news.example.org")
	s.dona("flag set news key --percent 10 --variant v1")
	s.Sh("umask 077; dona token create ci --role admin >token")
	s.identity("blog")
	s.identity("teller")
	s.identity("thief")
	return bank{s}
}

// changeRules makes the changes that a backup lacks.
func (b bank) changeRules() {
	b.dona("region set eu-west --boundary eu --force")
	b.dona("policy set rates --cross-boundary=false --force")
	b.dona("policy set archive --region eu-west --force")
	b.dona("share clear news")
	b.dona("ingress set news news.example.org --region eu-west --force")
	b.dona("flag set news key --server-only")
	b.dona("token revoke", strings.Split(b.Read("token"), "_")[1])
	b.dona("svid revoke svc/thief")
	b.dona("share set vault --consumer teller --force")
}

// expectRules starts a new caller for each of bankCalls, and counts its calls at the server.
func (b bank) expectRules() {
	b.Helper()
	const calls = 20
	from := b.log.length()
	var done sync.WaitGroup
	for _, c := range bankCalls {
		caller := b.newInstance(c.caller, "v1", c.region)
		caller.calls = c.service
		caller.dial()
		next := caller.client.Transport(dona.TransportConfig{})
		if c.allowed { // its server may still be reconnecting
			systest.Eventually(b, func() error { return caller.call(b.Context(), next, http.MethodPost, c.region) })
		}
		ctx, cancel := context.WithTimeout(b.Context(), 10*time.Second)
		defer cancel()
		for range calls {
			done.Go(func() { _ = caller.call(ctx, next, http.MethodPost, c.region) })
		}
	}
	done.Wait()
	for _, c := range bankCalls {
		served := len(b.log.since(from, func(l logLine) bool { return l.route == route{c.caller, c.region, c.service, usEast} }))
		if c.allowed != (served > 0) {
			b.Errorf("%s served %d calls of %s in %s", c.service, served, c.caller, c.region)
		}
	}
	b.MustPrint(systest.ExitFailed, "revoked", "DONA_CA_FILE="+b.cluster.Bundle+" DONA_HOST="+b.cluster.Hosts[0].HTTP+" dona flag set vault open --percent 10 --variant v1 --api-token-file token")
	if out, err := b.Command("dona status vault --identity " + b.identity("thief")).CombinedOutput(); err == nil || !strings.Contains(string(out), "revoked") {
		b.Errorf("the revoked identity: %v\n%s", err, out)
	}
}

func (b bank) awaitEndpoints() {
	for _, i := range b.instances {
		b.AwaitOutput("dona status "+i.service, i.id)
	}
}

func (b bank) expectPrinted(out string, texts ...string) {
	b.Helper()
	for _, text := range texts {
		if !strings.Contains(out, text) {
			b.Errorf("%q is missing from:\n%s", text, out)
		}
	}
}

func (s *shop) eraseRedis() {
	s.Must(s.cluster.Redis.Do(systest.RedisPassword, "FLUSHALL"))
}

func (s *shop) adopt() string {
	s.AwaitOutput("dona store info", "foreign")
	return s.Sh("dona store adopt --reason 'Redis was erased'")
}

// A running proxy keeps its boundary through the manual's recovery, with an export that has no regions.
func TestBoundaryAfterRedisIsErased(t *testing.T) {
	s := newCluster(t)
	for _, service := range slices.Backward(chain) {
		s.deploy(service, "v1", euWest, usEast)
	}
	s.Sh("dona export --all --include-secrets >export.yaml")
	s.defineRegions()
	s.startEdge(euWest)
	s.startEdge(usEast)
	s.openForOrders()
	s.awaitServed(euWest, "orders", "v1", euWest)

	s.eraseRedis()
	adopted := s.adopt()
	bank{s}.awaitEndpoints()
	s.Sh("dona apply -f export.yaml && dona store check")
	released := s.Sh("dona store release")

	s.stage("the proxy has a snapshot of the adopted store")
	each(s.find("front", "", euWest), (*instance).stop)
	replacement := s.deploy("front", "v1", euWest)
	s.awaitServed(euWest, "front", "v1", euWest)

	s.stage("only the boundary keeps its orders from us-east")
	s.pauseOrders()
	each(replacement, (*instance).stop)
	s.awaitSnapshots()
	for n := range 200 {
		_ = s.edges[euWest].order(n, "") // the servers' log shows where it went
	}
	s.expectNothingLeft(0)
	for _, out := range []string{adopted, released} {
		bank{s}.expectPrinted(out, "it applies: region eu-west is in boundary eu")
	}
}

// Host b misses the changes, and host a dies right after the last one.
func TestRulesAfterAnAdoptionWithDifferentCopies(t *testing.T) {
	b := newBank(newCluster(t))
	hostA, hostB := b.cluster.Hosts[0], b.cluster.Hosts[1]
	b.Sh("dona export vault >old.yaml")
	hostB.StopWith(syscall.SIGTERM)
	b.changeRules()
	hostA.Kill()
	b.eraseRedis()

	hostB.Launch()
	b.expectPrinted(b.adopt(), "it applies: calls to rates may cross boundaries")
	hostA.Serve()
	b.awaitEndpoints()
	b.AwaitOutput("dona store info --host "+hostA.GRPC, "restored them from its copy")
	b.MustPrint(systest.ExitConfig, "vault is shared with teller;", "dona apply -f old.yaml")
	released := b.Sh("dona store release --host %s", hostB.GRPC)
	b.expectPrinted(released, "it applies: calls to rates may not cross boundaries")
	if strings.Contains(released, "has not compared") {
		t.Errorf("both hosts have compared their copies:\n%s", released)
	}
	b.expectRules()
	b.Sh("dona store check && dona apply -f old.yaml")
}

func TestRulesAfterARestore(t *testing.T) {
	s := &shop{Sandbox: shell.New(t), log: &serverLog{}, uplinks: map[string]*uplink{euWest: {}, usEast: {}}, identities: map[string]string{}}
	s.cluster = s.StartClusterOn(nil, "", "a")
	s.cluster.Hosts = append(s.cluster.Hosts, s.cluster.Hosts[0]) // a shop has two addresses
	s.Export("DONA_HOST="+s.hosts(), "DONA_IDENTITY="+s.cluster.Admin)
	host, b := s.cluster.Hosts[0], newBank(s)
	restore := func() string {
		return b.Sh("rm %[1]s/store.db && dona store restore backup.db --data-dir %[1]s", host.DataDir)
	}
	b.Sh("dona store backup backup.db")
	b.changeRules()
	host.Kill()

	restored := restore()
	host.Serve()
	b.awaitEndpoints()
	b.expectRules() // clients get a restored store's routes before its release
	for _, out := range []string{restored, b.Sh("dona store release")} {
		b.expectPrinted(out, "is revoked", "it applies: calls to rates may not cross boundaries", "the other rules that apply from their copies (4)")
	}
	b.expectPrinted(b.dona("ingress list"), euWest)
	b.expectPrinted(b.dona("export news"), "server_only: true")
	b.expectPrinted(host.Output(), "restored it from this host's copy", "svc/thief is revoked")
	if strings.Contains(host.Output(), "cannot restore a rule") {
		t.Errorf("a rule has no audit entry:\n%s", host.Output())
	}
	b.Sh("dona store check")

	host.Kill()
	b.Sh("rm %s/rules.cache", host.DataDir)
	restored = restore()
	host.Serve()
	b.AwaitOutput("dona store info", "ready")
	for _, out := range []string{restored, b.Sh("dona store release")} {
		b.expectPrinted(out, "no copy of the rules survived")
	}
}
