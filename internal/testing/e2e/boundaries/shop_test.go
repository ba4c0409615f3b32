//go:build linux

// Package boundaries tests data residency through several services: a proxy calls front, which
// calls orders, which calls pay, in three regions. Each region is a loopback network. The servers'
// own logs show where each call ran, and the attestation is compared with them.
package boundaries

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestMain(m *testing.M) { shell.Main(m) }

const (
	euWest    = "eu-west"
	euCentral = "eu-central"
	usEast    = "us-east"
)

var (
	regions = []string{euWest, euCentral, usEast}
	chain   = []string{"front", "orders", "pay"}
)

func inEU(region string) bool { return strings.HasPrefix(region, "eu-") }

// network returns the first two bytes of a region's addresses.
func network(region string) string { return fmt.Sprint("127.", slices.Index(regions, region)+1) }

// A shop is two hosts with mTLS on Redis, and the application.
type shop struct {
	*shell.Sandbox
	cluster    *systest.Cluster
	log        *serverLog
	uplinks    map[string]*uplink // by region
	identities map[string]string  // directories, by service
	instances  []*instance
	edges      map[string]*edge // by region
}

// newCluster starts only the hosts.
func newCluster(t *testing.T) *shop {
	s := &shop{
		Sandbox: shell.New(t, "redis-server"), log: &serverLog{},
		uplinks: map[string]*uplink{}, identities: map[string]string{}, edges: map[string]*edge{},
	}
	s.cluster = s.StartCluster("", "a", "b")
	s.Export("DONA_HOST="+s.hosts(), "DONA_IDENTITY="+s.cluster.Admin)
	for _, region := range regions {
		s.uplinks[region] = &uplink{}
	}
	return s
}

// newShop starts v1 of every service in every region, and a proxy in eu-west and in us-east.
// No region is defined yet.
func newShop(t *testing.T) *shop {
	s := newCluster(t)
	for _, service := range slices.Backward(chain) {
		s.deploy(service, "v1", regions...)
		s.spreadCalls(service)
	}
	s.startEdge(euWest)
	s.startEdge(usEast)
	return s
}

// spreadCalls stops callers from preferring their own region, so that only a boundary keeps them in the EU.
func (s *shop) spreadCalls(service string) {
	s.dona("policy set", service, "--strategy", "least-connections")
}

// newBoundedShop is newShop with the boundary eu, and with customers at both proxies.
func newBoundedShop(t *testing.T) *shop {
	s := newShop(t)
	s.defineRegions()
	s.openForOrders()
	return s
}

// defineRegions has all of the shop's configuration for residency.
func (s *shop) defineRegions() {
	for _, region := range regions {
		s.dona("region set", region, "--network", network(region)+".0.0/16")
	}
	s.dona("region set eu-west --boundary eu")
	s.dona("region set eu-central --boundary eu")
	s.awaitWatchers()
}

func (s *shop) hosts() string { return s.cluster.Hosts[0].GRPC + "," + s.cluster.Hosts[1].GRPC }

// dona runs an idempotent command as the operator.
func (s *shop) dona(command string, args ...string) string {
	s.Helper()
	return string(s.cluster.MustDona(command, args...))
}

func (s *shop) identity(service string) string {
	if s.identities[service] == "" {
		s.identities[service] = s.cluster.Enroll(service, "svc/"+service)
	}
	return s.identities[service]
}

// stage names the next part of a test in its log and in the servers' logs.
func (s *shop) stage(name string) {
	s.Helper()
	s.Log(name)
	s.log.begin(name)
}

// awaitSnapshots waits until every connected instance routes by the current snapshot.
func (s *shop) awaitSnapshots() {
	s.Helper()
	s.awaitStatuses(func(status *donav1.StatusReply) error {
		config := status.Config
		for _, i := range s.instances {
			if i.calls == config.Service && i.isBehind(config.Version) {
				return fmt.Errorf("%s does not have version %d of %s", i.id, config.Version, config.Service)
			}
		}
		return nil
	})
}

// awaitWatchers is awaitSnapshots for proxies and xDS clients too, whose versions only the hosts know.
func (s *shop) awaitWatchers() {
	s.Helper()
	s.awaitSnapshots()
	s.awaitStatuses(func(status *donav1.StatusReply) error {
		if w := status.Watchers; w.GetOnCurrentVersion() != w.GetConnected() {
			return fmt.Errorf("the watchers of %s are behind: %v", status.Config.Service, w)
		}
		return nil
	})
}

// awaitStatuses waits until check accepts every service on every running host.
func (s *shop) awaitStatuses(check func(*donav1.StatusReply) error) {
	s.Helper()
	for _, host := range s.cluster.Hosts {
		if host.PID() == 0 {
			continue
		}
		api := donav1.NewControlPlaneClient(host.Conn)
		systest.Eventually(s, func() error {
			list, err := api.ListServices(s.Context(), &donav1.ListServicesRequest{})
			for _, service := range list.GetServices() {
				status, err := api.GetStatus(s.Context(), &donav1.GetStatusRequest{Service: service})
				if err == nil {
					err = check(status)
				}
				if err != nil {
					return err
				}
			}
			return err
		})
	}
}

// disconnect cuts a region's instances and its proxy off from the hosts. They still reach each other.
func (s *shop) disconnect(region string) { s.setDisconnected(region, true) }

func (s *shop) reconnect(region string) { s.setDisconnected(region, false) }

func (s *shop) setDisconnected(region string, cut bool) {
	s.uplinks[region].setCut(cut)
	if e := s.edges[region]; e != nil {
		setCut(e.link, cut)
	}
}

func setCut(link *systest.Link, cut bool) {
	for _, relay := range link.GRPC {
		relay.Impair(systest.Impairment{Reset: cut}, systest.Impairment{Reset: cut})
		relay.Disconnect()
	}
}
