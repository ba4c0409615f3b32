//go:build linux

package boundaries

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// sendAbroad sends 200 orders, of which some must leave the EU.
func (s *shop) sendAbroad(e *edge) {
	s.Helper()
	if s.sendOrders(e, 200) == 0 {
		s.Fatal("no call left the EU, so the proxy does not route by earlier rules")
	}
}

// expectNamed checks that a command has listed the callers that cannot receive its rule, and that
// only they stay listed. The command waits only 3 s, so it may also list a slow one that is connected.
func (s *shop) expectNamed(output, connected string, cutOff ...string) {
	s.Helper()
	s.expectText(output, cutOff...)
	systest.Eventually(s, func() error {
		listed := s.Sh("dona caller list --looser")
		s.expectText(listed, cutOff...)
		if strings.Contains(listed, connected) {
			return fmt.Errorf("%s is connected, but has not confirmed the rule:\n%s", connected, listed)
		}
		return nil
	})
}

// Of the two proxies that miss the boundary, kiosk returns and booth never does.
func TestCallersThatAreCutOffBeforeTheBoundary(t *testing.T) {
	s := newCluster(t).servePay()
	s.dona("region set eu-west --network 127.1.0.0/16")
	s.dona("region set us-east --network 127.3.0.0/16")
	connected, kiosk, booth := s.startProxy("counter", "pay"), s.startProxy("kiosk", "pay"), s.startProxy("booth", "pay")
	s.awaitWatchers()
	kiosk.dropPackets(true)
	booth.dropPackets(true)

	s.stage("the boundary")
	s.expectNamed(s.Sh("dona region set eu-west --boundary eu"), "counter", "kiosk", "booth")
	s.awaitDeliveryTime()
	first := s.beginPeriodWithout("kiosk", "booth")
	s.sendOrders(connected, 200)
	s.sendAbroad(booth)
	first.end()
	first.await(exitsWith(exitMayHaveLeft), blames("booth"))
	s.awaitAlarm("kiosk")
	s.awaitAlarm("booth")

	s.stage("a period long after the hosts have noticed")
	second := s.beginPeriodWithout("kiosk", "booth")
	s.sendOrders(connected, 200)
	s.sendAbroad(kiosk)
	second.end()
	second.await(exitsWith(exitMayHaveLeft), blames("kiosk"), blames("booth"))
	s.MustPrint(0, "may have left", verifyCommand+"audit --no-memory") // only --boundary makes it fail

	s.stage("kiosk returns")
	kiosk.dropPackets(false)
	second.awaitCrossings()
	s.MustPrint(exitUnverified, "without an exception", verifyCommand+"audit --no-memory")
	s.dona("attest fetch pay --out", s.Path("pay"))
	s.MustPrint(exitUnverified, "without an exception", verifyCommand+"pay --no-memory")

	s.stage("the hosts restart")
	s.awaitAlarm(`"crossing"`)
	for _, host := range s.cluster.Hosts {
		host.StopWith(syscall.SIGTERM)
	}
	for _, host := range s.cluster.Hosts {
		host.Serve()
	}
	s.awaitAlarm(`"crossing"`)
	s.awaitAlarm("booth")

	s.stage("booth is still missing")
	booth.Kill()
	third := s.beginPeriodWithout("booth")
	s.sendOrders(kiosk, 100)
	third.await(exitsWith(exitMayHaveLeft), blames("booth"), third.hasEveryCall)

	s.stage("an admin forgets it")
	s.expectText(s.Sh("dona caller forget --all --reason scrapped"), "booth")
	s.awaitNoAlarm("booth")
	last := s.beginPeriod()
	s.sendOrders(kiosk, 100)
	last.awaitContained()
	first.await(exitsWith(exitMayHaveLeft), blames("booth"))
	s.MustPrint(0, "scrapped", "dona attest fetch @host --out host >/dev/null; grep -h caller.forget host/*.json")
}

func TestARegionMissesTheEndOfAnException(t *testing.T) {
	s := newCluster(t).servePay()
	s.defineRegions()
	s.dona("policy set pay --cross-boundary")
	connected, teller := s.startProxy("counter", "pay"), s.newInstance("teller", "v1", euCentral)
	teller.calls = "pay"
	teller.dial() // it has no endpoint, whose loss would also name it in an alarm
	s.awaitWatchers()
	s.disconnect(euCentral)

	s.stage("the exception is revoked")
	s.expectNamed(s.Sh("dona policy set pay --cross-boundary=false"), "counter", "teller")
	s.awaitAlarm("teller")
	s.UntilPrinted("teller", "dona status pay")
	s.awaitDeliveryTime()
	p := s.beginPeriodWithout("teller")
	s.sendOrders(connected, 100)
	if s.placeOrders(teller) == 0 {
		t.Fatal("no call left the EU, so the caller does not route by the exception")
	}
	p.await(exitsWith(exitMayHaveLeft), blames("teller"))

	s.stage("the region returns")
	s.reconnect(euCentral)
	p.awaitCrossings()
	p.await(isComplete)
}
