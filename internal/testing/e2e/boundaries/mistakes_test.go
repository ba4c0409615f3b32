//go:build linux

package boundaries

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// newLedger starts pay in eu-west and us-east, and returns a caller in eu-west.
func newLedger(t *testing.T) (s *shop, caller *instance) {
	s = newCluster(t)
	s.deploy("pay", "v1", euWest, usEast)
	s.spreadCalls("pay")
	caller = s.deploy("orders", "v1", euWest)[0]
	s.defineRegions()
	return s, caller
}

// placeOrders makes 60 calls that must succeed, and returns how many of them left the EU.
func (s *shop) placeOrders(caller *instance) (left int) {
	s.Helper()
	s.awaitSnapshots()
	from := s.log.length()
	for _, err := range caller.order(60) {
		systest.Must(s, err)
	}
	return len(s.log.since(from, logLine.leftTheEU))
}

// expectUnproven fails unless some calls left, and the verifier does not present any of them as
// checked. Its page must have the words in text.
func (s *shop) expectUnproven(left int, unproven func(flow) bool, text string) {
	s.Helper()
	if left == 0 {
		s.Fatal("no call left the EU, so the mistake was not reproduced")
	}
	a := s.awaitCount()
	if got := a.count(unproven); got < left {
		s.Errorf("%d calls left the EU, but only %d are attested as unproven:\n%s", left, got, a.text)
	}
	if stayed := len(s.log.since(0, func(l logLine) bool { return !l.leftTheEU() })); a.Totals.Inside > stayed || a.Verdict != "unproven" {
		s.Errorf("only %d calls stayed, so the verifier claims too much:\n%s", stayed, a.text)
	}
	s.expectText(a.page, text)
	if a.exitCode != 0 {
		s.Errorf("regions that are only declared are no reason to fail, but the verifier exited with %d:\n%s", a.exitCode, a.text)
	}
}

func TestInstanceDeclaresAnotherRegion(t *testing.T) {
	s, caller := newLedger(t)
	copied := s.newInstance("pay", "v1", usEast)
	copied.declares = euWest
	copied.start()
	s.UntilPrinted(copied.id+" gets no traffic", "dona status pay")
	if left := s.placeOrders(caller); left > 0 {
		t.Fatalf("%d calls left the EU", left)
	}

	s.stage("without networks")
	s.dona("region set us-east --clear-networks")
	declared := func(f flow) bool { return f.EndpointSource == residency.Declared }
	s.expectUnproven(s.placeOrders(caller), declared, "Inside by declaration only")
}

func TestRegistrationHasAnAddressInAnotherRegion(t *testing.T) {
	s, caller := newLedger(t)
	address := s.find("pay", "v1", usEast)[0].address()
	register := s.Background("register", "dona register pay --identity %s --variant v1 --region eu-west --address %s", s.identity("pay"), address)
	register.WaitForOutput("is in the networks of us-east")
	if left := s.placeOrders(caller); left > 0 {
		t.Fatalf("%d calls left the EU", left)
	}
	s.awaitTotals()
}

// Only networks that overlap, as those of pods do, let a US program get an EU address.
func TestAnotherProgramGetsAnEndpointsAddress(t *testing.T) {
	s := newCluster(t)
	s.defineRegions()
	s.dona("region set eu-west --network 127.1.0.0/16 --network 127.9.0.0/16")
	s.dona("region set us-east --network 127.3.0.0/16 --network 127.9.0.0/16")
	gone := s.newInstance("pay", "v1", euWest)
	gone.ip, gone.uplink = "127.9.0.1", &uplink{}
	gone.start()
	caller := s.deploy("orders", "v1", euWest)[0]
	s.awaitSnapshots()

	s.stage("before the hosts notice")
	gone.closePort()
	stranger := s.newInstance("pay", "v1", usEast)
	stranger.ip, stranger.port = gone.ip, gone.port
	stranger.listen()
	s.expectUnproven(s.placeOrders(caller), func(f flow) bool { return f.EndpointSource == residency.Declared }, "Inside by declaration only")

	s.stage("as the last resort")
	gone.uplink.setCut(true)
	s.UntilPrinted("last_resort", "dona explain pay --caller-region eu-west")
	s.expectUnproven(s.placeOrders(caller), func(f flow) bool { return f.EndpointSource == residency.Silent }, "Destination out of contact")
}

func TestCallerOutsideIsNotAttestedAsInside(t *testing.T) {
	s, _ := newLedger(t)
	s.dona("policy set pay --region eu-west")
	s.placeOrders(s.deploy("orders", "v1", usEast)[0])
	if a := s.awaitTotals(); a.count(withResult(residency.Unbounded)) != 60 {
		t.Errorf("the 60 calls from us-east must be attested as from no boundary:\n%s", a.text)
	}
}

func TestCallerMissesTheBoundary(t *testing.T) {
	s := newCluster(t)
	s.deploy("pay", "v1", euWest, usEast)
	s.spreadCalls("pay")
	caller := s.newInstance("orders", "v1", euWest)
	caller.uplink = &uplink{}
	caller.start()
	s.awaitSnapshots()
	caller.uplink.setCut(true)
	s.defineRegions()
	s.awaitDeliveryTime()
	left := s.placeOrders(caller)

	caller.uplink.setCut(false)
	a := s.awaitTotals()
	if left == 0 || a.count(withResult(residency.Crossing)) != left {
		t.Errorf("%d calls left the EU, and must be attested as crossings:\n%s", left, a.text)
	}
	if a.exitCode != exitUnverified {
		t.Errorf("the verifier must exit with %d, but exited with %d:\n%s", exitUnverified, a.exitCode, a.text)
	}
	systest.Until(t, "complete totals, because the caller has reported every call", func() bool { return s.attest().Complete })
}

// awaitDeliveryTime waits until a call by the earlier rules no longer counts as a transition.
func (s *shop) awaitDeliveryTime() { time.Sleep((residency.DeliverySeconds + 2) * time.Second) }

// A caller that declares no region cannot tell that its cache is from another boundary. It presents
// the current version to the host, with the checksum of that boundary's snapshot.
func TestCallerWithoutARegionRestartsInAnotherBoundary(t *testing.T) {
	s, _ := newLedger(t)
	fullWeight := regexp.MustCompile(`(?m)^pay-.* (9[5-9]|100)$`)
	systest.Until(t, "the end of the slow start, whose steps are new versions", func() bool {
		return len(fullWeight.FindAllString(s.dona("status pay"), -1)) == 2
	})
	original := s.newInstance("orders", "v1", usEast)
	original.declares = ""
	original.start()
	s.awaitDeliveryTime()
	s.awaitSnapshots()
	original.stop()

	moved := s.newInstance("orders", "v1", euWest)
	moved.declares, moved.cacheDir, moved.uplink = "", original.cacheDir, &uplink{cut: true}
	moved.launch()
	left := s.placeOrders(moved)
	cached := moved.client.Service("pay").Status().Version
	s.expectText(s.dona("status pay"), fmt.Sprintf("pay version %d,", cached))

	s.stage("connected")
	moved.uplink.setCut(false)
	moved.awaitHost()
	if later := s.placeOrders(moved); later > 0 {
		t.Errorf("%d calls left the EU after the caller had reached a host", later)
	}
	if a := s.awaitCount(); left == 0 || a.count(withResult(residency.Crossing)) != left {
		t.Errorf("%d calls left the EU, and must be attested as crossings:\n%s", left, a.text)
	}
}
