//go:build linux

package boundaries

import (
	"slices"
	"syscall"
	"testing"
)

func TestOrdinaryOperationIsContained(t *testing.T) {
	s := newCluster(t)
	s.defineRegions()
	for _, service := range slices.Backward(chain) {
		s.deploy(service, "v1", regions...)
		s.spreadCalls(service)
	}
	proxy, spare := s.startProxy(edgeService, "front"), s.startProxy(edgeService, "front")
	s.edges[euWest] = proxy
	whole := s.beginPeriod()

	// The gap of any operation would stay in every later page of the period.
	underTraffic := func(stage string, operate func()) {
		t.Helper()
		s.stage(stage)
		s.openForOrders()
		operate()
		s.awaitOrders(euWest)
		s.pauseOrders()
		s.expectNoFailures()
		whole.awaitContained()
	}

	underTraffic("a rolling restart of the callers", func() {
		for _, old := range s.find("", "v1", euWest, euCentral) {
			s.deploy(old.service, "v1", old.region)
			old.stop()
		}
		s.sendOrders(spare, 50)
		spare.StopWith(syscall.SIGTERM)
		s.startAgain(spare)
	})
	underTraffic("a release", func() {
		s.dona("policy set orders --hold-new-variants")
		s.deploy("orders", "v2", regions...)
		s.dona("rollout start orders --stable v1 --canary v2 --gate threshold --steps 50,100 --step 1s")
		s.Sh("dona rollout watch orders")
		each(s.find("orders", "v1", regions...), (*instance).stop)
	})
	underTraffic("scaling down", func() {
		s.sendOrders(spare, 50)
		spare.StopWith(syscall.SIGTERM)
		each(s.find("", "", euCentral), (*instance).stop)
	})
	underTraffic("each host restarts", func() {
		for _, host := range s.cluster.Hosts {
			host.StopWith(syscall.SIGTERM)
			host.Serve()
			s.awaitSnapshots()
		}
	})
	underTraffic("changes that tighten nothing", func() {
		for range 5 {
			s.dona("region set us-east --network 127.3.0.0/16 --network 127.4.0.0/16")
			s.dona("region set us-east --network 127.3.0.0/16")
		}
	})
	underTraffic("such a change while the proxy is cut off", func() {
		proxy.dropPackets(true)
		s.dona("region set ap-south --network 127.5.0.0/16")
		s.awaitDeliveryTime()
		proxy.dropPackets(false)
	})
}
