//go:build linux

package verdict

import (
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A version is promoted at night. The next user meets failures, and then crashes.
func TestFailuresAndCrashesAfterThePromotionAreReported(t *testing.T) {
	s := startPlainSite(t)
	s.MustDona("apply -f", s.Write("short.yaml", "{service: notes, rollout: {auto: true, steps: [100], step: 1s}}"))
	v2 := s.promoteV2()
	ann, bob := s.newUser(0), s.newUser(1)
	for range 2 { // these restarts are deliberate
		v2.StopWith(syscall.SIGTERM)
		s.restart(v2, ann)
	}
	s.setFault("writes")
	for range 2 {
		bob.request(t.Context(), http.MethodPost, "/save")
	}
	failures := s.expectLateFailures()
	s.expectInReport(fmt.Sprintf(`Promotion: .* UTC; in the \S+ since, %d of \d+ requests failed on v2`, failures), `After the promotion .* POST /\S+ requests 0 2 failure 0 2 `)

	s.crash(v2, bob)
	if summary := s.summary(); strings.Contains(summary.GetHeadline(), "crashed") {
		t.Errorf("a single crash has caused a warning: %v", summary)
	}
	s.crash(v2, bob)
	s.awaitCrashWarning()
	t.Logf("%s", s.MustDona("rollout status", s.name))
	systest.Until(t, "the notification", func() bool { return len(s.raised("rollout")) > 0 })

	s.MustDona(strings.Join(s.offered(donav1.ReleaseSummary_Action_KIND_GO_BACK), " "))
	back := time.Now()
	systest.Until(t, "v1 to serve", func() bool {
		ann.request(t.Context(), http.MethodGet, "/")
		return s.served("v1", back).requests > 0
	})
	s.expectInReport("ROLLED_BACK", `After the promotion .* POST /\S+ requests 0 2 failure 0 2 `)
}
