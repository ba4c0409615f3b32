//go:build linux

package boundaries

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// expectText ignores spacing.
func (s *shop) expectText(output string, texts ...string) {
	s.Helper()
	for _, text := range texts {
		if !strings.Contains(strings.Join(strings.Fields(output), " "), text) {
			s.Errorf("no %q in:\n%s", text, output)
		}
	}
}

func TestAServiceOutsideTheBoundaryRequiresAnException(t *testing.T) {
	s := newCluster(t)
	s.deploy("pay", "v1", usEast)
	orders := s.deploy("orders", "v1", euWest)[0]
	s.dona("ingress set pay pay.example.org")
	s.Launch("edge", s.Program("dona"), "proxy", "--host", s.hosts(), "--identity", s.identity(edgeService), "--listen", s.Address(), "--region", euWest)

	s.stage("the effect comes first")
	const define = "dona region set eu-west --boundary eu"
	for _, line := range []string{"orders eu-west 1 pay no endpoint inside boundary eu", "pay.example.org/ pay any"} {
		s.UntilPrinted(line, define+" --dry-run | tr -s ' '")
	}
	s.MustPrint(systest.ExitRefused, "These callers would lose a service", define)
	s.expectText(s.dona("region list"), "no regions are defined")

	s.stage("forced")
	s.expectText(s.dona("region set eu-west --boundary eu --force"), "These callers have lost a service")
	s.awaitSnapshots()
	s.expectDenied(orders)

	s.stage("the exception")
	s.dona("policy set pay --cross-boundary")
	s.awaitSnapshots()
	if errs := orders.order(10); len(errs) > 0 {
		t.Fatalf("with the exception: %v", errs)
	}
	a := s.awaitTotals()
	if a.exitCode != 0 || a.count(withResult(residency.Exception)) != 10 {
		t.Errorf("the verifier must accept and list 10 calls under the exception, but exited with %d:\n%s", a.exitCode, a.text)
	}

	s.stage("the exception is removed")
	s.dona("policy set pay --cross-boundary=false --force")
	s.awaitSnapshots()
	s.expectDenied(orders)

	s.stage("a service that is created later")
	s.deploy("rates", "v1", usEast)
	late := s.newInstance("billing", "v1", euWest)
	late.calls = "rates"
	late.start()
	s.awaitSnapshots()
	s.expectDenied(late)
}

// expectDenied checks that an instance's calls reach no server, and that their error names the boundary.
func (s *shop) expectDenied(caller *instance) {
	s.Helper()
	from := s.log.length()
	errs := caller.order(10)
	s.expectNothingLeft(from)
	if len(errs) != 10 {
		s.Fatalf("%d of 10 calls failed: %v", len(errs), errs)
	}
	s.expectText(errs[0].Error(), "boundary eu")
}
