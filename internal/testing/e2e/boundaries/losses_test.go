//go:build linux

package boundaries

import (
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestARestoreIsAGapInThePeriodThatItLost(t *testing.T) {
	s := newSingleHost(t).servePay()
	s.defineRegions()
	host, proxy := s.cluster.Hosts[0], s.startProxy("kiosk", "pay")
	lost := s.beginPeriod()
	s.sendOrders(proxy, 230)
	lost.awaitContained()
	s.Sh("dona store backup backup.db")

	s.stage("calls leave under an exception")
	s.dona("policy set pay --cross-boundary")
	s.awaitWatchers()
	s.sendAbroad(proxy)
	lost.await(verdictIs("exception", 0), lost.hasEveryCall)
	s.dona("policy set pay --cross-boundary=false")
	s.awaitWatchers()
	lost.end()

	s.stage("the backup is restored")
	host.StopWith(syscall.SIGTERM)
	s.Sh("rm %[1]s/store.db && dona store restore backup.db --data-dir %[1]s", host.DataDir)
	host.Serve()
	bank{s}.awaitEndpoints()
	s.Sh("dona store release")
	a := lost.attest()
	if a.exitCode != exitMayHaveLeft || !a.hasGap(residency.Restored) {
		t.Errorf("%d calls left, and the store lost them; the verifier exited with %d:\n%s", lost.left(), a.exitCode, a.text)
	}

	s.stage("a later period")
	s.awaitWatchers()
	later := s.beginPeriod()
	s.sendOrders(proxy, 100)
	later.awaitContained()
	lost.await(exitsWith(exitMayHaveLeft))
}

// stopWithoutRedis sends 2,000 orders while Redis is stopped or frozen. The proxies stop before it returns.
func (s *shop) stopWithoutRedis(frozen bool, proxies ...*edge) {
	s.Helper()
	redis := s.cluster.Redis
	for _, proxy := range proxies {
		s.sendOrders(proxy, 100)
	}
	if frozen {
		redis.Signal(syscall.SIGSTOP)
	} else {
		redis.StopWith(syscall.SIGTERM)
	}
	for _, proxy := range proxies {
		s.sendOrders(proxy, 2000/len(proxies))
	}
	for _, proxy := range proxies {
		proxy.StopWith(syscall.SIGTERM)
	}
	redis.Signal(syscall.SIGCONT)
	s.Must(redis.Start())
	systest.Eventually(s, func() error {
		_, err := s.cluster.Dona("policy set pay --strategy least-connections")
		return err
	})
	for _, proxy := range proxies {
		s.startAgain(proxy)
	}
}

func TestAProxyWithoutACacheStopsWhileRedisIsDown(t *testing.T) {
	s := newCluster(t).servePay()
	s.defineRegions()
	proxy := s.startProxy("kiosk", "pay", "--cache-dir", "")

	stopped := s.beginPeriod()
	s.stopWithoutRedis(false, proxy)
	stopped.await(verdictIs("nothing_left", 0), blames("kiosk"))

	s.stage("Redis is frozen")
	frozen := s.beginPeriod()
	s.stopWithoutRedis(true, proxy)
	frozen.await(verdictIs("nothing_left", 0), blames("kiosk"))
}

func TestUnsentCountsInADiskCacheCountOnce(t *testing.T) {
	s := newCluster(t).servePay()
	s.defineRegions()
	alone := s.startProxy("kiosk", "pay")
	first, second := s.startProxy("booth", "pay", "--cache-dir", s.Path("shared")), s.startProxy("booth", "pay", "--cache-dir", s.Path("shared"))
	proxies := []*edge{alone, first, second}

	p := s.beginPeriod()
	s.stopWithoutRedis(false, proxies...)
	p.await(exitsWith(0), p.hasEveryCall)

	s.stage("Redis is frozen, so it may store a report that it does not acknowledge")
	s.stopWithoutRedis(true, proxies...)
	p.await(exitsWith(0), p.hasEveryCall)

	s.stage("another restart repeats nothing")
	for _, proxy := range proxies {
		proxy.StopWith(syscall.SIGTERM)
		s.startAgain(proxy)
	}
	p.end()
	later := s.beginPeriod()
	s.sendOrders(first, 100)
	later.awaitContained()
	p.await(exitsWith(0), p.hasEveryCall)
}
