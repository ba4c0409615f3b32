//go:build linux

package boundaries

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestLastResort(t *testing.T) {
	s := newBoundedShop(t)
	inside := s.find("pay", "v1", euWest, euCentral)

	s.stage("only the endpoint outside is healthy")
	each(inside, func(i *instance) { i.registration.SetFailed(true) })
	s.UntilPrinted("last_resort", "dona explain pay --caller-region eu-west")
	s.awaitSnapshots()
	s.awaitOrders(euWest, usEast)
	s.expectNoFailures()

	s.stage("the endpoints inside refuse connections")
	each(inside, (*instance).closePort)
	s.awaitFailures(euWest, "")

	s.stage("they recover")
	each(inside, func(i *instance) {
		i.listen()
		i.registration.SetFailed(false)
	})
	s.awaitRecovery()
	s.finish()
}

func TestLossOfARegion(t *testing.T) {
	s := newBoundedShop(t)
	s.awaitServed(euWest, "pay", "v1", euCentral)

	s.stage("eu-central is lost")
	lost := s.find("", "", euCentral)
	s.disconnect(euCentral)
	each(lost, (*instance).closePort)
	s.awaitRecovery()

	s.stage("the boundary has no instance of pay")
	each(s.find("pay", "", euWest), (*instance).stop)
	s.awaitFailures(euWest, "")
	s.awaitServed(usEast, "pay", "v1", usEast)

	s.stage("eu-central returns")
	each(lost, (*instance).listen)
	s.reconnect(euCentral)
	s.awaitRecovery()
	s.awaitServed(euWest, "pay", "v1", euCentral)
	s.finish()
}

func TestHostFailover(t *testing.T) {
	s := newBoundedShop(t)
	s.dona("policy set pay --hold-new-variants=false")
	for n, host := range s.cluster.Hosts {
		s.stage(host.Name + " is down")
		host.Kill()
		variant := []string{"v2", "v3"}[n]
		s.deploy("pay", variant, usEast, euWest) // without weights, every variant serves
		s.awaitServed(euWest, "pay", variant, euWest)
		s.awaitServed(usEast, "pay", variant, usEast)
		host.Serve()
	}
	s.expectNoFailures()
	s.finish()
}

func TestPartitionFromTheHosts(t *testing.T) {
	s := newBoundedShop(t)
	s.awaitOrders(euWest)

	s.stage("both regions of the boundary are cut off")
	s.disconnect(euWest)
	s.disconnect(euCentral)
	s.deploy("pay", "v1", usEast)
	s.awaitOrders(euWest, usEast)

	s.stage("eu-west is connected, and gets the others as silent endpoints")
	s.reconnect(euWest)
	s.awaitSnapshots()
	s.awaitOrders(euWest, usEast)

	s.reconnect(euCentral)
	s.awaitSnapshots()
	s.awaitServed(euWest, "pay", "v1", euCentral)
	s.expectNoFailures()
	s.finish()
}

func TestRestartFromTheDiskCache(t *testing.T) {
	s := newBoundedShop(t)
	s.awaitOrders(euWest)
	s.pauseOrders()
	s.awaitTotals() // a process that stops without a host loses its reports

	s.stage("eu-west restarts without the hosts")
	s.disconnect(euWest)
	restarted, proxy := s.find("", "", euWest), s.edges[euWest]
	each(restarted, (*instance).stop)
	proxy.StopWith(syscall.SIGTERM)
	each(restarted, (*instance).launch)
	s.startEdge(euWest)
	s.openForOrders()
	s.awaitOrders(euWest, usEast)
	s.awaitServed(euWest, "pay", "v1", euWest)

	s.reconnect(euWest)
	s.awaitRecovery()
	s.finish()
}

// A machine image carries the caches of us-east to eu-west. Their snapshots have the current version.
func TestRestartWithTheCacheOfAnotherBoundary(t *testing.T) {
	for name, connected := range map[string]bool{"with the hosts": true, "without the hosts": false} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.defineRegions()
			original := s.newInstance("shipping", "v1", usEast)
			original.calls = "pay"
			original.start()
			s.awaitSnapshots()
			version := original.client.Service("pay").Status().Version
			original.stop()
			for _, e := range s.edges {
				e.StopWith(syscall.SIGTERM)
			}
			for _, dir := range []string{original.cacheDir, s.Path("cache", "edge-"+usEast)} {
				if files, err := filepath.Glob(dir + "/*"); len(files) == 0 {
					t.Fatalf("%s is empty: %v", dir, err)
				}
			}
			s.Sh("cp -a cache/edge-us-east cache/copied")
			s.startEdge(usEast)

			moved := s.newInstance("shipping", "v1", euWest)
			moved.calls, moved.cacheDir, moved.uplink = "pay", original.cacheDir, &uplink{cut: !connected}
			link := s.cluster.Link()
			setCut(link, !connected)
			moved.launch()
			s.startEdgeWith(euWest, link, s.Path("cache", "copied"))
			s.openForOrders()
			moved.order(3)
			if !connected {
				s.awaitFailures(euWest, "")
			}
			s.expectNothingLeft(0)

			s.stage("connected")
			moved.uplink.setCut(false)
			setCut(link, false)
			moved.awaitHost()
			if status := moved.client.Service("pay").Status(); status.Version < version || status.Problem != nil {
				t.Errorf("the cache had version %d, and the status is now %+v", version, status)
			}
			for _, err := range moved.order(30) {
				systest.Must(t, err)
			}
			s.awaitRecovery()
			s.finish()
		})
	}
}
