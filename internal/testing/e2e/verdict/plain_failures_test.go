//go:build linux

package verdict

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// These tests take several minutes each, because they keep a new site's step durations.

func (s *plainSite) readAndSave(u *user) {
	u.request(s.t.Context(), http.MethodGet, "/board")
	u.request(s.t.Context(), http.MethodPost, "/save")
}

// observe calls check every second.
func observe(d time.Duration, check func()) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		check()
	}
}

// expectLastingWarning skips the summaries that a busy host has not returned.
func (s *plainSite) expectLastingWarning(d time.Duration) {
	s.t.Helper()
	observe(d, func() {
		status := s.detail().GetStatus()
		warns := status.GetState() == donav1.RolloutStatus_STATE_PROMOTED && status.Summary.GetLevel() == donav1.ReleaseSummary_LEVEL_WARNING
		if status != nil && !warns {
			s.t.Fatalf("the rollout is %s: %v", status.State, status.Summary)
		}
	})
}

func TestFailingWritesOnAPathForEachUserAreNotPromoted(t *testing.T) {
	s := startPlainSite(t)
	names := []string{"ann", "bob", "cho", "dev"}
	s.browse(len(names), 10*time.Second, func(u *user) {
		u.request(t.Context(), http.MethodGet, "/"+names[u.number]+"/notes")
		u.request(t.Context(), http.MethodPost, "/"+names[u.number]+"/notes")
	})
	time.Sleep(30 * time.Second)
	s.setFault("writes")
	s.release(s.argsOfV2()...)
	systest.UntilWithin(t, 12*time.Minute, "the end of the watch, or 40 failed writes", func() bool {
		return s.watch.PID() == 0 || s.served("v2", time.Time{}).failures >= 40
	})

	status, v1, v2 := s.detail().GetStatus(), s.served("v1", time.Time{}), s.served("v2", time.Time{})
	t.Logf("v1 has logged %+v, and v2 %+v; the rollout is %s: %v", v1, v2, status.GetState(), status.GetSummary())
	if v1.failures > 0 || v2.failures == 0 {
		t.Fatal("the servers do not have the intended fault")
	}
	if strings.Contains(s.watch.Output(), "PROMOTED") || s.watch.PID() == 0 && s.watch.Wait() == 0 {
		t.Errorf("the watch has passed the version:\n%s", s.watch.Output())
	}
	if !regexp.MustCompile(`[1-9]\d* of \d+ \w*\s?requests|of which [1-9]\d* failed`).MatchString(fmt.Sprint(status.GetSummary().GetEvidence())) {
		t.Error("the summary omits the failures")
	}
}

func TestATenthOfRequestsFailingAfterThePromotionIsALastingWarning(t *testing.T) {
	s := startPlainSite(t)
	pages := []string{"/board", "/inbox", "/search", "/profile", "/settings"}
	var visits [20]int
	stop := s.browse(len(visits), 6*time.Second, func(u *user) {
		visits[u.number]++
		u.request(t.Context(), http.MethodGet, pages[(u.number+visits[u.number])%len(pages)])
	})
	time.Sleep(time.Minute)
	s.promoteV2()
	s.setFault("a tenth")

	rate := regexp.MustCompile(`\d+ of \d+|\d%`)
	hasBothRates := func(e *donav1.ReleaseSummary_Evidence) bool {
		return e.Label == "All routes" && rate.MatchString(e.Text) && rate.MatchString(e.OldText)
	}
	systest.Within(t, 5*time.Minute, func() error {
		summary := s.summary()
		if summary.GetLevel() != donav1.ReleaseSummary_LEVEL_WARNING || !slices.ContainsFunc(summary.Evidence, hasBothRates) {
			return fmt.Errorf("v2 has logged %+v, and the summary is %v", s.served("v2", time.Time{}), summary)
		}
		return nil
	})
	t.Logf("after %d failures: %v", s.served("v2", time.Time{}).failures, s.summary())
	s.expectLastingWarning(time.Minute)

	warnings := s.detail().GetStatus().GetTypedWarnings()
	at := slices.IndexFunc(warnings, func(a *donav1.Alert) bool { return a.Kind == donav1.Alert_KIND_UNCAUGHT_ERROR })
	if at < 0 {
		t.Fatalf("the uncaught error is not among %v", warnings)
	}
	s.MustDona("rollout accept", s.name, "--variant", "v2", "--difference", warnings[at].Difference)
	s.expectLastingWarning(3 * time.Minute)
	if s.offered(donav1.ReleaseSummary_Action_KIND_GO_BACK) == nil {
		t.Errorf("the summary offers no way back: %v", s.summary())
	}

	stop()
	failures := s.expectLateFailures()
	s.expectInReport(fmt.Sprintf(`After the promotion .* All requests requests \d+ \d+ .* failure 0 %d \(`, failures), `After the promotion .* GET /inbox`)
}

func TestOneStallOfTwoSecondsIsPromoted(t *testing.T) {
	s := startPlainSite(t)
	s.browse(100, time.Second, func(u *user) { u.request(t.Context(), http.MethodGet, "/board") })
	time.Sleep(10 * time.Second)
	s.run("v2", s.argsOfV2()) // without accepting slow responses
	systest.UntilWithin(t, 10*time.Minute, "the step at 50%", func() bool {
		status := s.detail().GetStatus()
		return status.GetStepPercent() == 50 && status.DwellMs >= 5000 || status.GetEndedUnix() != 0
	})
	s.setFault("stall")
	systest.UntilWithin(t, 10*time.Minute, "the verdict", func() bool { return s.detail().GetStatus().GetEndedUnix() != 0 })

	status, v2 := s.detail().GetStatus(), s.served("v2", time.Time{})
	t.Logf("v2 has logged %+v; the rollout is %s: %s", v2, status.GetState(), status.GetReason())
	if v2.failures == 0 || status.GetState() != donav1.RolloutStatus_STATE_PROMOTED {
		t.Error("want failures in the stall, and a promotion")
	}
}

func TestCrashesAfterThePromotionAreOneIncident(t *testing.T) {
	s := startPlainSite(t)
	v2 := s.promoteV2()
	s.browse(4, 2*time.Second, s.readAndSave)
	reporter := s.newUser(4)
	for range 2 {
		s.crash(v2, reporter)
	}
	s.awaitCrashWarning()
	systest.Until(t, "the notification", func() bool { return len(s.raised("rollout")) > 0 })
	s.expectLastingWarning(2 * time.Minute) // in which the alarms of the first failovers are resolved
	failovers := len(s.raised("last_resort"))
	for range 3 {
		s.crash(v2, reporter)
		s.expectLastingWarning(100 * time.Second)
	}
	s.awaitCrashWarning()
	t.Logf("%v\n%v", s.raised("rollout"), s.raised("last_resort"))
	if len(s.raised("rollout")) != 1 || len(s.raised("last_resort")) != failovers {
		t.Error("further crashes have sent further notifications")
	}
}

func TestReportHasItsTableAfterARollbackFromABake(t *testing.T) {
	s := startPlainSite(t)
	stop := s.browse(4, 2*time.Second, s.readAndSave)
	s.promoteV2()
	s.setFault("writes")
	systest.UntilWithin(t, 5*time.Minute, "the rollback", func() bool { return s.detail().GetStatus().GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK })
	time.Sleep(5 * time.Second)
	stop()
	failures := s.expectLateFailures()
	s.expectInReport(fmt.Sprintf(`After the promotion .* failure 0 %d \(`, failures), `After the promotion .* POST /save requests [1-9]\d* \d+ failure 0 [1-9]`)
}
