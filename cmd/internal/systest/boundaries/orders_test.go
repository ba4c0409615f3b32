//go:build linux

package boundaries

import "testing"

func TestOrdersStayInsideTheirBoundary(t *testing.T) {
	s := newShop(t)

	s.stage("regions without a boundary")
	for _, region := range regions {
		s.dona("region set", region)
	}
	s.awaitWatchers()
	s.openForOrders()
	s.awaitServed(euWest, "pay", "v1", usEast)
	s.pauseOrders()

	s.stage("the boundary")
	s.defineRegions()
	bounded := s.log.length()
	s.openForOrders()
	s.awaitServed(euWest, "pay", "v1", euWest)
	s.awaitServed(euWest, "pay", "v1", euCentral)
	for _, service := range chain {
		s.awaitServed(usEast, service, "v1", usEast)
	}
	s.awaitOrders(euWest, usEast)
	s.expectNoFailures()
	s.expectNothingLeft(bounded)
	s.pauseOrders()
	a := s.awaitTotals()
	if a.exitCode != 0 || a.Totals.Recorded != s.log.length() {
		t.Errorf("%d calls are logged; the verifier exited with %d:\n%s", s.log.length(), a.exitCode, a.text)
	}
	s.expectText(a.page, a.Conclusion)
}
