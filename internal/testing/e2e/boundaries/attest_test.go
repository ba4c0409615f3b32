//go:build linux

package boundaries

import (
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"os"
	"slices"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

const (
	exitUnverified  = 5
	exitMayHaveLeft = 11
)

// An attestation is the result of dona attest verify for the boundary eu.
type attestation struct {
	Verdict    string
	Conclusion string
	Complete   bool
	Totals     struct{ Recorded, Inside, Crossing, Exception, Open int }
	Flows      []flow
	Gaps       []gap

	exitCode int
	text     string // the JSON output
	page     string // the HTML, without character references
}

type gap struct {
	Reason residency.Reason
	Caller string
	Open   bool
}

type flow struct {
	Service, Caller string
	CallerRegion    string           `json:"caller_region"`
	CallerSource    residency.Source `json:"caller_source"`
	EndpointRegion  string           `json:"endpoint_region"`
	EndpointSource  residency.Source `json:"endpoint_source"`
	Result          residency.Result
	Count, Failed   int
}

func withResult(result residency.Result) func(flow) bool {
	return func(f flow) bool { return f.Result == result }
}

func (a *attestation) count(match func(flow) bool) (n int) {
	for _, f := range a.Flows {
		if match(f) {
			n += f.Count
		}
	}
	return n
}

func (a *attestation) hasGap(reason residency.Reason) bool {
	return slices.ContainsFunc(a.Gaps, func(g gap) bool { return g.Reason == reason })
}

func (a *attestation) hasGapOf(caller string) bool {
	return slices.ContainsFunc(a.Gaps, func(g gap) bool { return g.Caller == caller })
}

// verifyCommand is followed by a directory.
const verifyCommand = "dona attest verify --key a/data/attestation.pem "

// attest fetches and verifies everything, as an auditor does. The flags select a period.
func (s *shop) attest(flags ...string) *attestation {
	s.Helper()
	s.Must(os.RemoveAll(s.Path("audit")))
	s.dona("attest fetch --all --out "+s.Path("audit"), flags...)
	verify := s.Command(verifyCommand + "audit --no-memory --boundary eu --html page.html --json 2>logs/verify.log")
	out, _ := verify.Output() // the callers check the exit code
	a := &attestation{exitCode: verify.ProcessState.ExitCode(), text: string(out), page: html.UnescapeString(s.Read("page.html"))}
	if err := json.Unmarshal(out, a); err != nil || a.Verdict == "" {
		s.Fatalf("verify: %v\n%s%s", err, out, s.Read("logs/verify.log"))
	}
	return a
}

// awaitAttestation waits until the callers' reports have made check pass.
func (s *shop) awaitAttestation(check func(*attestation) error) (a *attestation) {
	s.Helper()
	systest.Within(s, systest.Patience, func() error {
		a = s.attest()
		return check(a)
	})
	return a
}

// awaitCount waits until the attestation has as many calls as the servers' logs, wherever they ran.
func (s *shop) awaitCount() *attestation {
	s.Helper()
	return s.awaitAttestation(func(a *attestation) error {
		if logged := s.log.length(); a.Totals.Recorded != logged {
			return fmt.Errorf("%d calls are logged, and %d attested:\n%s", logged, a.Totals.Recorded, a.text)
		}
		return nil
	})
}

// awaitTotals waits until the attestation agrees with the servers' logs for every route. No
// order may be in flight.
func (s *shop) awaitTotals() *attestation {
	s.Helper()
	return s.awaitAttestation(func(a *attestation) error { return compare(s.log.all(), a.Flows) })
}

// compare requires the same successful calls. More calls can fail than are logged, because a
// refused connection reaches no server.
func compare(lines []logLine, flows []flow) error {
	type counts struct{ succeeded, failed int }
	type sides struct{ logged, attested counts }
	routes := map[route]sides{}
	for _, l := range lines {
		r := routes[l.route]
		if l.failed {
			r.logged.failed++
		} else {
			r.logged.succeeded++
		}
		routes[l.route] = r
	}
	for _, f := range flows {
		key := route{f.Caller, f.CallerRegion, f.Service, f.EndpointRegion}
		r := routes[key]
		r.attested.succeeded += f.Count - f.Failed
		r.attested.failed += f.Failed
		routes[key] = r
	}
	var differences []error
	for key, r := range routes {
		if r.attested.succeeded != r.logged.succeeded || r.attested.failed < r.logged.failed {
			differences = append(differences, fmt.Errorf("%+v: %+v", key, r))
		}
	}
	return errors.Join(differences...)
}

// finish checks a test in which no call may have left the EU.
func (s *shop) finish() {
	s.Helper()
	s.pauseOrders()
	s.expectNothingLeft(0)
	a := s.awaitAttestation(func(a *attestation) error {
		if a.exitCode == exitMayHaveLeft { // a caller that was cut off may still have to report
			return fmt.Errorf("calls may have left:\n%s", a.text)
		}
		return compare(s.log.all(), a.Flows)
	})
	outside := a.count(func(f flow) bool { return inEU(f.CallerRegion) && f.Result != residency.Inside })
	if a.exitCode != 0 || outside > 0 {
		s.Errorf("no call left, but the verifier exited with %d, and has %d calls that are not inside:\n%s", a.exitCode, outside, a.text)
	}
	s.Logf("%d calls are logged, and %d attested: %s", s.log.length(), a.Totals.Recorded, a.Conclusion)
}
