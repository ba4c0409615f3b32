//go:build linux

package boundaries

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A period is a time that an auditor asks about, and the part of the servers' log for that time.
type period struct {
	shop               *shop
	from, to           int64 // Unix seconds; to is 0 until it ends
	firstLine, endLine int
}

// beginPeriod waits until every caller has reported, so that no row has both earlier calls and
// those of the period. No order may be in flight.
func (s *shop) beginPeriod() *period {
	s.Helper()
	return s.beginPeriodWithout()
}

// beginPeriodWithout is beginPeriod while some callers cannot report.
func (s *shop) beginPeriodWithout(missing ...string) *period {
	s.Helper()
	unreported := func(g gap) bool { return g.Open && !slices.Contains(missing, g.Caller) }
	s.awaitAttestation(func(a *attestation) error {
		if slices.ContainsFunc(a.Gaps, unreported) {
			return fmt.Errorf("a caller has not reported:\n%s", a.text)
		}
		return nil
	})
	return &period{shop: s, from: awaitQuietSecond(), firstLine: s.log.length()}
}

// awaitQuietSecond lets at least a second pass, and returns the one that has just begun.
func awaitQuietSecond() int64 {
	second := time.Now().Unix() + 2
	time.Sleep(time.Until(time.Unix(second, 0)))
	return second
}

// end requires that no order is in flight. Later calls stay out of the period's totals if another
// period begins before them.
func (p *period) end() {
	p.to, p.endLine = awaitQuietSecond()-1, p.shop.log.length()
}

func (p *period) lines() []logLine {
	if p.to == 0 {
		return p.shop.log.all()[p.firstLine:]
	}
	return p.shop.log.all()[p.firstLine:p.endLine]
}

func (p *period) left() int {
	return len(slices.DeleteFunc(p.lines(), func(l logLine) bool { return !l.leftTheEU() }))
}

func (p *period) flags() []string {
	flags := []string{"--from", fmt.Sprint(p.from)}
	if p.to != 0 {
		flags = append(flags, "--to", fmt.Sprint(p.to))
	}
	return flags
}

// attest fails the test if the page claims something that the servers' log contradicts.
func (p *period) attest() *attestation {
	s := p.shop
	s.Helper()
	a := s.attest(p.flags()...)
	claimsNoneLeft := a.exitCode == 0 && a.Totals.Inside == a.Totals.Recorded
	if claimsNoneLeft && p.left() > 0 {
		s.Fatalf("%d calls left the EU, but the verifier exited with 0: %s\n%s", p.left(), a.Conclusion, a.text)
	}
	claimsComplete := a.Complete || a.Verdict == "contained"
	if err := compare(p.lines(), a.Flows); claimsComplete && a.Totals.Open == 0 && err != nil {
		s.Fatalf("the servers logged %d calls, but the totals claim to be complete: %s\n%v\n%s", len(p.lines()), a.Conclusion, err, a.text)
	}
	return a
}

// await waits until a page passes all checks. Each page until then must be true as well.
func (p *period) await(checks ...func(*attestation) error) (a *attestation) {
	s := p.shop
	s.Helper()
	systest.Within(s, systest.Patience, func() error {
		s.Helper()
		a = p.attest()
		for _, check := range checks {
			if err := check(a); err != nil {
				return fmt.Errorf("%w:\n%s", err, a.text)
			}
		}
		return nil
	})
	s.Logf("the servers logged %d calls, of which %d left; exit %d: %s", len(p.lines()), p.left(), a.exitCode, a.Conclusion)
	return a
}

func verdictIs(verdict string, exitCode int) func(*attestation) error {
	return func(a *attestation) error {
		if a.Verdict != verdict || a.exitCode != exitCode {
			return fmt.Errorf("got %s and exit %d, want %s and exit %d", a.Verdict, a.exitCode, verdict, exitCode)
		}
		return nil
	}
}

func exitsWith(code int) func(*attestation) error {
	return func(a *attestation) error {
		if a.exitCode != code {
			return fmt.Errorf("got exit %d, want %d", a.exitCode, code)
		}
		return nil
	}
}

// blames requires a gap of a caller, and its name on the page.
func blames(caller string) func(*attestation) error {
	return func(a *attestation) error {
		if !a.hasGapOf(caller) || !strings.Contains(a.page, caller) {
			return errors.New("no gap names " + caller)
		}
		return nil
	}
}

func isComplete(a *attestation) error {
	if !a.Complete {
		return errors.New("the totals are not complete")
	}
	return nil
}

func (p *period) hasEveryCall(a *attestation) error { return compare(p.lines(), a.Flows) }

// awaitContained waits for the best verdict, with the servers' own totals.
func (p *period) awaitContained() *attestation {
	p.shop.Helper()
	return p.await(verdictIs("contained", 0), isComplete, p.hasEveryCall)
}

// awaitCrossings waits for a page with exactly the calls that left.
func (p *period) awaitCrossings() {
	s := p.shop
	s.Helper()
	if a := p.await(verdictIs("crossed", exitUnverified), p.hasEveryCall); a.Totals.Crossing != p.left() {
		s.Errorf("%d calls left the EU, and must be attested as crossings:\n%s", p.left(), a.text)
	}
}

// hasAlarm reports whether a running host has an alarm whose text or source contains text.
func (s *shop) hasAlarm(text string) bool {
	for _, host := range s.cluster.Hosts {
		status, _ := donav1.NewHostAdminClient(host.Conn).GetHost(s.Context(), &donav1.GetHostRequest{}) // it may be down
		for _, alarm := range status.GetTypedAlarms() {
			if strings.Contains(alarm.String(), text) {
				return true
			}
		}
	}
	return false
}

func (s *shop) awaitAlarm(text string) {
	s.Helper()
	systest.Until(s, "an alarm with "+text, func() bool { return s.hasAlarm(text) })
}

func (s *shop) awaitNoAlarm(text string) {
	s.Helper()
	systest.Until(s, "the end of the alarm with "+text, func() bool { return !s.hasAlarm(text) })
}

// servePay starts pay in eu-west and us-east. Only a boundary keeps its callers in their region.
func (s *shop) servePay() *shop {
	s.deploy("pay", "v1", euWest, usEast)
	s.spreadCalls("pay")
	return s
}
