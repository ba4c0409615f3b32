//go:build linux

package boundaries

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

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
	systest.Eventually(t, func() error { return compare(s.log.all(), s.attest("--from", "1").Flows) })
	// The default period begins with the boundary. Its totals can include the calls of the moments before.
	a, logged := s.attest(), s.log.length()
	if a.exitCode != 0 || a.Totals.Recorded < logged-bounded || a.Totals.Recorded > logged {
		t.Errorf("%d calls are logged, %d of them earlier; the verifier exited with %d:\n%s", logged, bounded, a.exitCode, a.text)
	}
	s.expectText(a.page, a.Conclusion)
}
