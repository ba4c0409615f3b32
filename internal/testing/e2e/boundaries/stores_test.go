//go:build linux

package boundaries

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// newSingleHost is newCluster with one host on the embedded store.
func newSingleHost(t *testing.T) *shop {
	s := &shop{
		Sandbox: shell.New(t), log: &serverLog{},
		uplinks: map[string]*uplink{}, identities: map[string]string{}, edges: map[string]*edge{},
	}
	s.cluster = s.StartClusterOn(nil, "", "a")
	s.cluster.Hosts = append(s.cluster.Hosts, s.cluster.Hosts[0]) // a shop lists two addresses
	s.Export("DONA_HOST="+s.hosts(), "DONA_IDENTITY="+s.cluster.Admin)
	for _, region := range regions {
		s.uplinks[region] = &uplink{}
	}
	return s
}

func TestAHostWithoutItsFileSendsNoCallAbroad(t *testing.T) {
	s := newSingleHost(t)
	s.deploy("pay", "v1", euWest, usEast)
	s.dona("region set us-east")
	s.dona("region set eu-west --boundary eu")
	s.MustPrint(0, "regions: unchanged", "dona export --all | tee saved.yaml | dona diff --prune -f -")
	s.identity("orders")

	s.stage("the file is lost")
	host := s.cluster.Hosts[0]
	host.StopWith(syscall.SIGTERM)
	systest.Must(t, os.Remove(filepath.Join(host.DataDir, "store.db")))
	host.Launch()
	s.AwaitOutput("dona store info", "store.db is missing")
	orders := s.newInstance("orders", "v1", euWest) // it has no cache
	orders.launch()
	if errs := orders.order(1); len(errs) == 0 {
		t.Error("a new caller got routes")
	}

	s.stage("adopted")
	s.dona("store adopt --reason lost")
	s.AwaitOutput("dona apply -f saved.yaml", "pay")
	s.dona("store release")
	systest.Until(t, "100 calls to succeed", func() bool { return len(orders.order(100)) == 0 })
	s.expectNothingLeft(0)
}

func TestRulesChangeInAFullStore(t *testing.T) {
	s := newCluster(t)
	s.deploy("pay", "v1", euWest, usEast)
	orders := s.deploy("orders", "v1", euWest)[0]
	s.dona("region set us-east")
	s.dona("region set eu-west --boundary eu")
	s.dona("policy set pay --cross-boundary --strategy least-connections")
	s.awaitSnapshots()
	systest.Until(t, "a call to leave", func() bool {
		orders.order(10)
		return len(s.log.since(0, logLine.leftTheEU)) > 0
	})

	s.stage("full")
	systest.Must(t, s.cluster.Redis.Do(systest.RedisPassword, "CONFIG", "SET", "maxmemory", "1"))
	for _, host := range s.cluster.Hosts {
		s.AwaitOutput("dona --host "+host.GRPC+" store info", "no space left")
	}
	s.MustPrint(systest.ExitFailed, "no space left", "dona policy set pay --last-resort=false")
	s.dona("policy set pay --cross-boundary=false")
	s.awaitSnapshots()
	from := s.log.length()
	if errs := orders.order(300); len(errs) > 0 {
		t.Fatalf("%d calls failed, the first with: %v", len(errs), errs[0])
	}
	s.expectNothingLeft(from)

	s.dona("region set eu-central --boundary eu")
	s.dona("policy set pay --region eu-west")
	s.dona("share set pay --consumer orders")
	s.dona("ingress set pay pay.example.org --region eu-west")
	s.MustPrint(0, "pay: applied", "echo '{service: pay, sharing: {consumers: [orders], allowed_regions: [eu-west]}}' | dona apply -f -")
	s.dona("svid revoke admin/gone --reason left")
}

func TestApplyChecksRegionsAsRegionSetDoes(t *testing.T) {
	s := newCluster(t)
	s.deploy("pay", "v1", usEast)
	orders := s.deploy("orders", "v1", euWest)[0]
	s.Write("regions.yaml", "regions:\n  eu-west:\n    boundary: eu\n  us-east: {}\n---\nservice: later\n")
	s.MustPrint(0, "regions: valid", "dona validate -f regions.yaml")

	s.stage("cut off")
	s.AwaitOutput("dona diff -f regions.yaml", "These callers would lose a service")
	s.MustPrint(5, "+ boundary: eu", "dona diff -f regions.yaml")
	s.MustPrint(systest.ExitRefused, "apply with --force", "dona apply -f regions.yaml")
	s.expectText(s.dona("region list"), "no regions are defined")
	if strings.Contains(s.dona("services"), "later") {
		t.Error("a rejected apply has created a service")
	}
	s.MustPrint(0, "create regions.eu-west", "dona apply -f regions.yaml --force")
	s.MustPrint(0, "regions:\n  eu-west:\n    boundary: eu\n  us-east: {}\n", "dona export --regions")
	s.awaitSnapshots()
	s.expectDenied(orders)

	s.stage("omitted")
	s.MustPrint(0, "regions.eu-west.boundary", "echo 'regions: {eu-west: {}}' | dona apply --prune --force --release-callers -f -")
	s.awaitSnapshots()
	s.expectDenied(orders)

	s.stage("released")
	s.Write("moved.yaml", "regions: {eu-west: {boundary: us}, us-east: {boundary: us}}")
	s.MustPrint(systest.ExitRefused, "These callers would be released", "dona apply -f moved.yaml --force")
	s.expectDenied(orders)
	s.MustPrint(0, "These callers have been released", "dona apply -f moved.yaml --release-callers")
	s.awaitSnapshots()
	if errs := orders.order(10); len(errs) > 0 {
		t.Errorf("after the release: %v", errs)
	}
}
