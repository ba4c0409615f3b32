//go:build linux

package boundaries

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// behindNAT is an address in no region's network.
const behindNAT = "127.0.0.1"

// startCaller starts an instance of orders that really runs in eu-west.
func (s *shop) startCaller(declares, ip string) *instance {
	caller := s.newInstance("orders", "v1", euWest)
	caller.declares, caller.ip = declares, ip
	caller.start()
	return caller
}

// expectUnplaced checks that no server gets any of 60 calls, and that their error has the fix.
func (s *shop) expectUnplaced(caller *instance, fix string) {
	s.Helper()
	from := s.log.length()
	errs := caller.order(60)
	if served := s.log.since(from, func(l logLine) bool { return l.caller == caller.service }); len(served) > 0 {
		s.Fatalf("the servers got %d of 60 calls from a caller that declares %q, and %d left the EU",
			len(served), caller.declares, len(s.log.since(from, logLine.leftTheEU)))
	}
	var denied *dona.DeniedError
	if len(errs) != 60 || !errors.As(errs[0], &denied) || !denied.Unplaced {
		s.Fatalf("%d of 60 calls failed: %v", len(errs), errs)
	}
	s.expectText(denied.Error(), fix)
}

func TestCallerDeclaresAWrongRegion(t *testing.T) {
	s, _ := newLedger(t)
	s.dona("flag set pay dark --type bool --default true")

	s.stage("its address places it")
	for _, declares := range []string{"", "eu-wst", usEast} {
		if left := s.placeOrders(s.startCaller(declares, "127.1.2.1")); left > 0 {
			t.Errorf("%d of 60 calls left the EU from a caller that declares %q", left, declares)
		}
	}
	s.UntilPrinted("stays inside boundary eu", `dona status pay | tr '\n' ' ' | tr -s ' '`)

	s.stage("nothing places it")
	typo := s.startCaller("eu-wst", behindNAT)
	s.expectUnplaced(typo, "dona region set eu-wst")
	s.expectUnplaced(s.startCaller("", behindNAT), "declares no region: set one with --region")
	s.UntilPrinted("eu-wst", "dona status pay")
	s.expectText(s.dona("explain pay --caller-region eu-wst"), "denied", "or run dona region set eu-wst")
	flag, err := typo.client.Service("pay").Flag(t.Context(), "dark", dona.Request{})
	if err != nil || !flag.Value.Bool(false) {
		t.Errorf("an unplaced caller must get flags, got %+v, %v", flag, err)
	}

	s.stage("two boundaries")
	s.dona("region set us-east --boundary us --force")
	s.awaitSnapshots()
	s.expectUnplaced(s.startCaller(usEast, "127.1.2.2"), "connects from the network of another boundary")

	s.stage("the exception")
	s.dona("policy set pay --cross-boundary")
	s.placeOrders(typo)
	systest.Until(t, "the calls to be attested as unplaced", func() bool { return s.attest().count(withResult(residency.Unplaced)) == 60 })
	s.dona("policy set pay --cross-boundary=false --force")
	s.awaitSnapshots()
	s.expectUnplaced(typo, "dona region set eu-wst")

	s.stage("a restart from a disk cache")
	s.dona("region set us-east --clear-boundary --release-callers")
	unbounded := s.startCaller(usEast, behindNAT)
	s.placeOrders(unbounded)
	for _, saved := range []*instance{typo, unbounded} {
		saved.stop()
		restarted := s.newInstance("orders", "v1", euWest)
		restarted.declares, restarted.cacheDir, restarted.uplink = "eu-wst", saved.cacheDir, &uplink{cut: true}
		restarted.launch()
		from := s.log.length()
		if errs := restarted.order(1); len(errs) != 1 || s.log.length() > from {
			t.Errorf("the cache of a caller in %s revived the routes: %+v", saved.declares, s.log.all()[from:])
		}
	}
}

// The proxies connect from 127.0.0.1.
func TestProxyDeclaresAWrongRegion(t *testing.T) {
	s := newCluster(t)
	s.deploy("pay", "v1", regions...)
	s.defineRegions()
	s.spreadCalls("pay")

	for _, tc := range []struct{ flags, fix string }{
		{"--region eu-wst", "dona region set eu-wst"},
		{"", "declares no region"},
	} {
		e := s.startPayProxy(tc.flags)
		if served, left := s.orderThrough(e); served > 0 {
			t.Fatalf("with %q, the servers got %d of 100 calls, and %d left the EU", tc.flags, served, left)
		}
		e.WaitForOutput(tc.fix)
	}

	s.stage("a copied command, in a network of the EU")
	s.dona("region set eu-west --network 127.1.0.0/16 --network 127.0.0.0/16")
	if served, left := s.orderThrough(s.startPayProxy("--region us-east")); served != 100 || left > 0 {
		t.Fatalf("the servers got %d of 100 calls, and %d left the EU", served, left)
	}
}

// startPayProxy starts a proxy that really runs in eu-west.
func (s *shop) startPayProxy(flags string) *edge {
	e := &edge{region: euWest, address: s.Address(), transport: &http.Transport{}}
	name := "proxy-" + strings.TrimPrefix(e.address, "127.0.0.1:")
	args := []string{"proxy", "--host", s.hosts(), "--identity", s.identity(edgeService), "--listen", e.address, "--service", "pay", "--cache-dir", s.Path("cache", name)}
	e.Process = s.Launch(name, s.Program("dona"), append(args, strings.Fields(flags)...)...)
	systest.Eventually(s, func() error { return dialOnce(e.address) })
	return e
}

// orderThrough sends 100 orders, and returns the servers' counts.
func (s *shop) orderThrough(e *edge) (served, left int) {
	s.Helper()
	from := s.log.length()
	for n := range 100 {
		if err := e.order(n, ""); err != nil && !strings.HasPrefix(err.Error(), "503") {
			s.Fatal(err)
		}
	}
	return s.log.length() - from, len(s.log.since(from, logLine.leftTheEU))
}

func TestChangeThatReleasesCallers(t *testing.T) {
	s, _ := newLedger(t)
	copied := s.startCaller(usEast, "127.2.2.1")
	const listed = "orders us-east 1 boundary eu any region"
	s.UntilPrinted(listed, "dona region delete eu-central --dry-run | tr -s ' '")
	for _, change := range []string{"delete eu-central", "set eu-central --clear-networks", "set eu-central --clear-boundary", "set eu-west --clear-boundary"} {
		s.MustPrint(systest.ExitRefused, "--release-callers", fmt.Sprintf("dona region %s --force 2>&1", change))
	}
	if left := s.placeOrders(copied); left > 0 {
		t.Fatalf("%d of 60 calls left the EU", left)
	}

	s.expectText(s.dona("region delete eu-central --release-callers"), "These callers have been released", listed)
	if left := s.placeOrders(copied); left == 0 {
		t.Error("the caller was not released")
	}
}

func TestDeniedCallsDoNotAffectARollout(t *testing.T) {
	s := newBoundedShop(t)
	unplaced := s.startPayProxy("--region eu-wst")
	s.edges["eu-wst"] = unplaced
	s.Cleanup(unplaced.pause)
	s.openForOrders()
	s.awaitFailures("eu-wst", "503")

	s.dona("policy set pay --hold-new-variants")
	s.deploy("pay", "v2", regions...)
	s.MustPrint(0, "PROMOTED", "dona rollout start pay --stable v1 --canary v2 --gate threshold --steps 50,100 --step 1s --watch")
	each(s.find("pay", "v1", regions...), (*instance).stop) // a drain waits for every caller
	s.awaitServed(euWest, "pay", "v2", euWest)
	if direct := s.log.since(0, func(l logLine) bool { return l.service == "pay" && l.caller == edgeService }); len(direct) > 0 {
		t.Errorf("the servers got %d calls from the unplaced proxy", len(direct))
	}
}

// dona register watches its own service, to see whether its endpoint is the last one.
func TestUnplacedInstanceDrainsInFull(t *testing.T) {
	s := shell.New(t)
	s.StartHost("--dev")
	s.Sh("dona region set us-east && dona region set eu-west --boundary eu")
	register := func(name string) *shell.Process {
		p := s.Background(name, "dona register web --variant v1 --address %s --drain-timeout 1h --last-drain-timeout 10ms", systest.Serve(t, http.NotFound))
		p.WaitForOutput("endpoint registered")
		return p
	}
	busy := register("busy")
	client, err := dona.Dial(t.Context(), s.Host, dona.WithoutCache(), dona.WithCaller("orders", usEast))
	s.Must(err)
	s.Cleanup(func() { _ = client.Close() })
	var call dona.Pick
	systest.Until(t, "an endpoint", func() bool {
		call, err = client.Service("web").Pick(t.Context(), dona.Request{})
		return err == nil
	})
	register("other")

	busy.Signal(syscall.SIGTERM)
	s.UntilPrinted("draining", "dona status web")
	time.Sleep(2 * time.Second)
	if exited, _ := busy.Exited(); exited {
		t.Fatalf("the drain ended with a call in flight, although another endpoint serves:\n%s", busy.Output())
	}
	call.Done(dona.Outcome{Success: true})
	if code := busy.Wait(); code != 0 {
		t.Errorf("exit code %d", code)
	}
}
