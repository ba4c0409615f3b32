//go:build linux

package apps

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var acceptCommand = regexp.MustCompile(`to accept it, run: (dona rollout accept [^'\n]*'[^'\n]*')`)

// A fault is a build of testdata/notes that fails for every user.
type fault struct {
	build   string
	route   string // that the rollback must name
	success client // optional; a request for that route that still works
}

var faults = []fault{
	{build: "broken-save", route: "POST /notes/new", success: post("/notes/new", "", http.StatusOK, "is required")},
	{build: "broken-page", route: "GET /notes/*", success: read("/notes/99999", "No such note")},
	{build: "broken-handler", route: "POST /desk"},
	{build: "empty-page", route: "GET /notes"},
	{build: "missing-page", route: "GET /notes"},
}

// TestDecision releases an application that four users share behind a login. Faults that they all
// meet must be rolled back, and nothing that one visitor does may affect the others.
func TestDecision(t *testing.T) {
	requireTarget(t)
	requireOnlyLoopback(t)
	cluster, received := startHostWithWebhook(t, "")
	var running sync.WaitGroup
	defer running.Wait()
	starting := make(chan struct{}, maxStarting)
	start := func(name string, m change, phases ...func(*teamSite)) {
		starting <- struct{}{}
		started := sync.OnceFunc(func() { <-starting })
		running.Go(func() {
			defer started()
			t.Run("django/"+name, func(t *testing.T) {
				s := startTeamSite(t, cluster, received, name)
				started()
				defer func() { t.Logf("\n%s", s.MustDona("status", s.name)) }()
				s.workRounds(2)
				s.requireOnly("v1")
				s.run(s.build("v2", notes.new, m))
				for _, phase := range phases {
					phase(s)
				}
			})
		})
	}

	// The slowest start first.
	fixes := change{env: "BUILD=fixes"}
	start("migration", change{env: "BUILD=new-column,broken-page", after: notes.prepare}, promoteUnseen, returnAfterRollback)
	start("fixes", fixes, promoteUnseen, staysDespite((*teamSite).visitorsMeetFixes))
	start("ordinary-day", change{}, promoteUnseen, staysDespite((*teamSite).ordinaryDay), confirmRateLimit)
	for _, f := range faults {
		start(f.build+"-in-bake", change{env: "BUILD=" + f.build}, promoteUnseen, f.rollBack)
	}
	start("mistakes-in-steps", change{}, promoteDespiteMistakes)
	for _, f := range faults {
		start(f.build+"-in-steps", change{env: "BUILD=" + f.build}, f.rollBack, requireNoPromotion)
	}
	start("urgent-fixes", fixes, promoteAll, staysDespite((*teamSite).allMishaps))
	start("urgent-fault", change{env: "BUILD=broken-save"}, promoteAll, warnAndAccept)
}

// promoteUnseen waits for the promotion while the site has no visitors.
func promoteUnseen(s *teamSite) {
	s.await("a verdict", s.hasVerdict)
	s.requireBake()
	s.awaitServing("v2")
}

func promoteAll(s *teamSite) {
	s.await("the first step", func() bool { return s.rollout().GetState() == donav1.RolloutStatus_STATE_PROGRESSING })
	s.MustDona("rollout promote --all", s.name)
	promoteUnseen(s)
}

func (s *teamSite) requireBake() {
	s.t.Helper()
	if !s.isPromoted() || s.rollout().GetBake().GetFallback() != "v1" || s.versions[0].PID() == 0 {
		s.t.Fatal("v2 is not promoted with v1 as its running fallback")
	}
}

func staysDespite(mishaps func(*teamSite) []*mishap) func(*teamSite) {
	return func(s *teamSite) {
		s.workRounds(1)
		s.mishaps = mishaps(s)
		s.workUntil("the end of the mishaps", s.mishapsAreOver)
		s.workRounds(1)
		s.requireOnly("v2")
		s.requireBake()
	}
}

// confirmRateLimit checks the case itself.
func confirmRateLimit(s *teamSite) {
	if s.canaryRequests(http.StatusServiceUnavailable) == 0 {
		s.t.Error("the case is invalid: v2 never rejected the crawler")
	}
}

func promoteDespiteMistakes(s *teamSite) {
	s.mishaps = s.ordinaryMistakes()
	s.workUntil("a verdict", s.hasVerdict)
	s.requireBake()
	for _, m := range s.mishaps {
		if m.due.IsZero() {
			s.t.Errorf("the case is invalid: %s did not reach v2 during the steps", m.who.account())
		}
	}
	s.awaitServing("v2")
	s.workUntil("the end of the mishaps", s.mishapsAreOver)
	s.workRounds(1)
	s.requireOnly("v2")
	s.awaitNotification("rollout.promote", "v2")
	if holds := s.notifications("rollout.hold", ""); len(holds) > 0 {
		s.t.Errorf("the release was held: %s", holds)
	}
}

func (f fault) rollBack(s *teamSite) {
	if f.success != nil {
		for _, v := range s.visitors {
			s.mishaps = append(s.mishaps, newMishap(v, 0, f.success))
		}
	}
	s.workUntil("the rollback", s.isRolledBack)
	if reason := s.rollout().GetReason(); !strings.Contains(reason, f.route) {
		s.t.Errorf("the reason does not name %s: %s", f.route, reason)
	}
	s.awaitServing("v1")
	s.workRounds(1)
	s.requireOnly("v1")
	s.awaitNotification("rollout.rollback", "v2")
}

func requireNoPromotion(s *teamSite) {
	if promotions := s.notifications("rollout.promote", "v2"); len(promotions) > 0 {
		s.t.Errorf("v2 was promoted before its rollback: %s", promotions)
	}
}

// returnAfterRollback expects a rollback for v2's broken page. v1's inserts lack v2's new column, so
// the traffic must return to v2, and stay there although its page still fails.
func returnAfterRollback(s *teamSite) {
	const alarm = "v2 was rolled back, but serves again"
	s.workUntil("the rollback", s.isRolledBack)
	s.awaitServing("v1")
	s.workUntil("the alarm", func() bool { return len(s.notifications("alarm.raised", alarm)) > 0 })
	s.awaitServing("v2")
	s.workRounds(4) // longer than a proof takes
	if s.served["v1"] > 0 {
		s.t.Errorf("v1 served %d requests after the traffic had returned", s.served["v1"])
	}
	for _, v := range s.visitors {
		systest.Must(s.t, createNote(v))
	}
	if !strings.Contains(string(s.MustDona("status", s.name)), alarm) {
		s.t.Error("the status lacks the alarm")
	}
	if moves := s.notifications("rollout.rollback", ""); len(moves) != 2 {
		s.t.Errorf("want notifications of the rollback and of the return, got %s", moves)
	}
}

func (s *teamSite) awaitNotification(eventType, text string) {
	s.t.Helper()
	s.await("the notification "+eventType, func() bool { return len(s.notifications(eventType, text)) > 0 })
}

// warnAndAccept expects only a warning about a fault, because the operator has skipped the checks.
func warnAndAccept(s *teamSite) {
	const warning = "POST /notes/new keeps failing on v2"
	warns := func() bool { return strings.Contains(strings.Join(s.rollout().GetWarnings(), "\n"), "keeps failing") }
	s.workUntil("the warning", warns)
	s.workRounds(2)
	s.awaitNotification("alarm.raised", warning)
	outputs := map[string]string{"the notification": s.notifications("alarm.raised", warning)[0]}
	for _, command := range []string{"status", "rollout status", "rollout watch --variant v2"} {
		outputs["dona "+command] = s.shell("dona " + command + " " + s.name)
	}
	for source, output := range outputs {
		for _, part := range []string{warning, "users affected: ", "dona rollout rollback " + s.name + " --to v1", "dona rollout accept"} {
			if !strings.Contains(output, part) {
				s.t.Errorf("%s lacks %q:\n%s", source, part, output)
			}
		}
	}
	printed := acceptCommand.FindStringSubmatch(outputs["dona status"])
	if printed == nil {
		s.t.Fatal("dona status prints no complete accept command")
	}
	s.t.Log(s.shell(printed[1]))
	s.workUntil("the end of the warning", func() bool { return !warns() })
	s.workRounds(2)
	if warns() || s.served["v1"] > 0 {
		s.t.Errorf("the warning is back, or traffic has moved: %v", s.served)
	}
	if sent := s.notifications("alarm.raised", "keeps failing"); len(sent) != 1 {
		s.t.Errorf("want one notification of the warning, got %s", sent)
	}
	s.requireBake()
}

// shell runs a command line as the operator.
func (s *teamSite) shell(line string) string {
	s.t.Helper()
	env := []string{"PATH=" + s.Program("") + ":" + os.Getenv("PATH"), "DONA_HOST=" + s.Hosts[0].GRPC, "DONA_IDENTITY=" + s.Admin}
	output, code := s.Exec(env, "bash", "-c", line)
	if code != 0 {
		s.t.Fatalf("%s exited with %d:\n%s", line, code, output)
	}
	return output
}
