//go:build linux

package boundaries

import (
	"testing"

	"github.com/dodona-project/dodona/internal/systest"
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
	sinceBoundary := s.log.all()[bounded:] // the default period
	a := s.awaitAttestation(func(a *attestation) error { return compare(sinceBoundary, a.Flows) })
	if a.exitCode != 0 || a.Totals.Recorded != len(sinceBoundary) {
		t.Errorf("%d calls are logged; the verifier exited with %d:\n%s", len(sinceBoundary), a.exitCode, a.text)
	}
	s.expectText(a.page, a.Conclusion)
}
