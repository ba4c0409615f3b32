//go:build linux

package boundaries

import "testing"

func TestAKilledProxyLeavesOnlyTheTotalsInDoubt(t *testing.T) {
	s := newSingleHost(t).servePay()
	s.defineRegions()
	proxy := s.startProxy("kiosk", "pay")
	withKill := s.beginPeriod()
	s.sendOrders(proxy, 100)
	withKill.awaitContained()

	s.stage("kill -9")
	s.sendOrders(proxy, 500)
	proxy.Kill()
	if a := withKill.attest(); a.Complete || a.Verdict == "contained" {
		t.Fatalf("the proxy sent no final report, but the totals claim to be complete:\n%s", a.text)
	}
	withKill.await(verdictIs("nothing_left", 0), blames("kiosk"))
	if s.hasAlarm("kiosk") {
		t.Error("a missing caller whose rules were current has raised an alarm")
	}

	s.stage("a successor has its address")
	s.startAgain(proxy)
	later := s.beginPeriod()
	s.sendOrders(proxy, 100)
	later.awaitContained()
	withKill.await(verdictIs("nothing_left", 0), blames("kiosk"))
}
