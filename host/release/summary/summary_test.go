package summary

import (
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/uncaught"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	"github.com/dodona-project/dodona/internal/text/line"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// release returns v2's rollout, with a warning for each concern.
func release(state donav1.RolloutStatus_State, reason string, concerns ...*statev1.Concern) Input {
	suspicions := &statev1.Suspicions{Concerns: concerns}
	for _, c := range concerns {
		c.Variant, c.Control, c.Warning = "v2", "v1", "about "+c.Subject
		suspicions.Warnings = append(suspicions.Warnings, c.Warning)
	}
	return Input{
		Rollout: &statev1.Rollout{Id: "r1", State: state, Reason: reason, StepStartedMs: 1},
		Status:  &donav1.RolloutStatus{Service: "web", CanaryVariant: "v2", StableVariant: "v1", Reason: reason, Warnings: suspicions.Warnings},
		Service: Service{History: &statev1.VariantHistory{Suspicions: suspicions}},
	}
}

func failingRoute(route string) *statev1.Concern {
	return &statev1.Concern{
		Kind: statev1.Concern_KIND_ROUTE, Subject: route, Difference: "failure:" + route, Symptom: "failure", Code: "500",
		Predecessor: "v1", Failed: 9, Worked: 1, ControlWorked: 3, Clients: 4, Tested: true,
	}
}

func TestBrokenSave(t *testing.T) {
	printed := &statev1.Concern{Kind: statev1.Concern_KIND_UNCAUGHT_ERROR, Subject: "KeyError at views.py:12 in save", Failed: 9}
	s := Of(release(donav1.RolloutStatus_STATE_PROMOTED, "", printed, failingRoute("POST /notes/new")))
	got := []string{s.Level.String(), s.Headline}
	for _, e := range s.Evidence {
		got = append(got, e.Label+" | "+e.Text+" | "+e.OldText)
	}
	got = append(got, s.Now)
	for _, a := range s.Actions {
		got = append(got, a.Label+" | "+a.Command)
	}
	want := `LEVEL_WARNING
POST /notes/new fails on v2 for 4 users
POST /notes/new | v2: 9 of 10 requests failed (500) | v1: 3 of 3 requests worked
New error | KeyError at views.py:12 in save, 9 times | v1: never
v2 serves everyone. Users who try again get v1, and Dodona rolls back if it works.
Go back to v1 from v2 | dona rollout rollback web --to v1 --rollout r1
Accept as intended | dona rollout accept web --variant v2 --difference 'failure:POST /notes/new'`
	if strings.Join(got, "\n") != want {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), want)
	}
}

func TestConsoleErrorOfTheRehearsalIsShown(t *testing.T) {
	const detail = "no difference on 3 pages in 9 requests; note: v2 has a new link to /a, which returns 404, on the page /; " +
		"note: GET / on v2 logs Cannot start; no key (a new console error); 1 more note; compared 3 of 3 known pages"
	for _, state := range []donav1.RolloutStatus_State{donav1.RolloutStatus_STATE_PROGRESSING, donav1.RolloutStatus_STATE_PROMOTED} {
		in := release(state, "")
		in.Status.Analysis = []*donav1.AnalysisResult{
			{Name: rehearse.CheckName, Provider: rehearse.Provider, Verdict: donav1.Verdict_VERDICT_PASS, Value: 3, Detail: detail},
		}
		s := Of(in)
		isShown := slices.ContainsFunc(s.Evidence, func(e *evidence) bool {
			return e.Label == "Console error" && e.Text == "GET / on v2 logs Cannot start; no key"
		})
		if !isShown || s.Level != ok {
			t.Errorf("%s: got %v", state, s)
		}
	}
}

func TestRollbackNamesEveryKindOfDifference(t *testing.T) {
	// The error for an unknown symptom lists those that can be accepted.
	_, names, _ := strings.Cut(comparison.CheckDifference("unknown").Error(), "symptoms ")
	headlines := map[string]string{}
	for symptom := range strings.SplitSeq(names, ", ") {
		in := release(donav1.RolloutStatus_STATE_ROLLED_BACK, "a reason")
		in.Status.Difference = symptom + ":GET /"
		headlines[symptom] = Of(in).Headline
	}
	delete(headlines, uncaught.Symptom) // it causes no rollback
	for symptom, headline := range headlines {
		if strings.Contains(headline, "differently") {
			t.Errorf("the headline of %s is vague: %s", symptom, headline)
		}
	}
	if got, want := headlines["asset"], "v2 was rolled back, because GET / had a broken asset"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestStartThatGoesWrongIsNotOK(t *testing.T) {
	for _, c := range []struct {
		reason string
		cause  donav1.RolloutStatus_Cause
		after  time.Duration
		want   string
	}{
		{"1 not healthy yet: connection refused", donav1.RolloutStatus_CAUSE_STARTING, time.Second, "LEVEL_OK waiting for v2 to start"},
		{"1 not healthy yet: status 500", donav1.RolloutStatus_CAUSE_STARTING, time.Minute, "LEVEL_NOTICE v2 is running, but is not healthy yet"},
		{"last crash: exit status 3", donav1.RolloutStatus_CAUSE_CRASHED_AT_STARTUP, time.Second, "LEVEL_NOTICE v2 has crashed during its start"},
	} {
		in := release(donav1.RolloutStatus_STATE_PENDING, "waiting for canary endpoint; "+c.reason)
		in.Rollout.StepStartedMs, in.Rollout.CreatedMs = 0, 1000
		in.Now = time.UnixMilli(1000).Add(c.after)
		in.Status.Cause = c.cause
		if s := Of(in); s.Level.String()+" "+s.Headline != c.want {
			t.Errorf("%s: got %v, want %s", c.reason, s, c.want)
		}
	}
}

func TestStaleResultIsNoLackOfEvidence(t *testing.T) {
	in := release(donav1.RolloutStatus_STATE_HOLDING, "")
	in.Status.Analysis = []*donav1.AnalysisResult{{Name: comparegate.CheckName, Cause: donav1.AnalysisResult_CAUSE_EXPIRED}}
	if s := Of(in); s.Headline != "v2 is on hold until its checks are measured again" || s.NeedsAttention {
		t.Errorf("got %v", s)
	}
}

func TestLiftedVersionNoLongerAsksForAFix(t *testing.T) {
	in := release(donav1.RolloutStatus_STATE_ROLLED_BACK, "a reason")
	in.History.Variants = []*statev1.VariantRecord{{Variant: "v2", Stage: statev1.VariantRecord_STAGE_WAITING}}
	in.Running = map[string]bool{"v1": true}
	if s := Of(in); s.Level != notice || strings.Contains(s.Now, "fix") {
		t.Errorf("got %v", s)
	}
}

func TestOutageOfBothVersionsIsMoreThanANotice(t *testing.T) {
	route := failingRoute("GET /")
	route.Shared = true
	in := release(donav1.RolloutStatus_STATE_PROMOTED, "", route)
	in.Outage = &donav1.Outage{Requests: 294, Failed: 294}
	if s := Of(in); s.Level != failed || !strings.Contains(s.Now, "not this release") || len(s.Actions) > 0 {
		t.Errorf("got %v", s)
	}
}

// A user whom the new version has logged out is denied on the old one too.
func TestSharedDenialDoesNotClearTheRelease(t *testing.T) {
	route := failingRoute("GET /board")
	route.Symptom, route.Shared = "denied", true
	if s := Of(release(donav1.RolloutStatus_STATE_PROMOTED, "", route)); !strings.Contains(s.Now, "logged users out") {
		t.Errorf("got %v", s)
	}
}

func TestNoWayBackAfterAMigration(t *testing.T) {
	route := failingRoute("GET /board")
	route.Predecessor = ""
	s := Of(release(donav1.RolloutStatus_STATE_PROMOTED, "", route))
	if strings.Contains(s.String(), "rollback") || !strings.Contains(s.Now, "migration") {
		t.Errorf("got %v", s)
	}
}

func TestWarningOfAnOlderHostIsPassedOn(t *testing.T) {
	in := release(donav1.RolloutStatus_STATE_PROMOTED, "", failingRoute("GET /board"))
	in.History.Suspicions.Concerns = nil
	incident := IncidentOf(in, in.Status.Warnings)
	if s := incident.Summary; s.Level != warning || s.Headline != "about GET /board" || len(incident.Topics) != 1 {
		t.Errorf("got %v", incident)
	}
}

func TestRouteStaysOneArgument(t *testing.T) {
	shell, err := exec.LookPath("sh")
	if err != nil {
		t.Skip("requires a POSIX shell")
	}
	const route = "GET /a'; echo $(id) `id` \"*\" #"
	command := Of(release(donav1.RolloutStatus_STATE_PROMOTED, "", failingRoute(route))).Actions[1].Command
	out, err := exec.Command(shell, "-c", `dona() { printf %s "$7"; }; `+command).Output()
	if err != nil || string(out) != "failure:"+route {
		t.Errorf("%s passes %q: %v", command, out, err)
	}
}

// randomRelease has long and hostile text wherever that can come from a request or a plugin.
func randomRelease(random *rand.Rand) Input {
	pick := func(values ...string) string { return values[random.IntN(len(values))] }
	text := func() string {
		var words []string
		for range random.IntN(150) {
			words = append(words, pick("a", "word;", "\x1b[31m", "\u202e", "new\nline", "\xff", "<!channel>"))
		}
		return strings.Join(words, " ")
	}
	var concerns []*statev1.Concern
	for range random.IntN(5) {
		c := failingRoute(pick("", "POST /#0000002a", "POST /graphql?#0000002a (Save)", "GET /\x1b]0;title\a", "GET /?#0000002a"))
		c.Kind, c.Detail = statev1.Concern_Kind(1+random.IntN(5)), text()
		c.Symptom = pick("failure", "empty", "redirect-loop", "not-found")
		c.Shared, c.Tested, c.EndedUnix = random.IntN(3) == 0, random.IntN(2) == 0, int64(random.IntN(2))
		c.Obstacle, c.Predecessor = pick("", "a deployment, a deferred rollback or a restore is in progress"), pick("v1", "")
		concerns = append(concerns, c)
	}
	in := release(donav1.RolloutStatus_State(1+random.IntN(8)), text(), concerns...)
	in.Share, in.Rollout.StepStartedMs = uint32(random.IntN(3)*5000), int64(random.IntN(2))
	in.Rollout.ReadyForTests = random.IntN(2) == 0
	in.Running = map[string]bool{"v1": random.IntN(4) > 0, "v2": random.IntN(4) > 0}
	in.Status.Difference = pick("", "denied:GET /\x1b[2J")
	for range random.IntN(4) {
		in.Status.Analysis = append(in.Status.Analysis, &donav1.AnalysisResult{
			Name: pick("orders", strings.Repeat("a b ", 15)), Verdict: donav1.Verdict(1 + random.IntN(3)), Detail: text(), CheckedUnix: 1,
		})
	}
	return in
}

func TestEverySummaryIsShortAndPrintable(t *testing.T) {
	for seed := range uint64(5000) {
		s := Of(randomRelease(rand.New(rand.NewPCG(seed, 1))))
		texts := []string{s.Headline, s.Now, s.Stage}
		for _, e := range s.Evidence {
			texts = append(texts, e.Label, e.Text, e.OldText)
		}
		for _, a := range s.Actions {
			texts = append(texts, a.Label, a.Command)
		}
		unprintable := slices.ContainsFunc(texts, func(text string) bool { return !line.Is(text) })
		tooLong := Words(s) > MaxWords || len(s.Evidence) > 3 || len(s.Actions) > 2
		if unprintable || tooLong || s.Headline == "" {
			t.Fatalf("seed %d: %d words: %v", seed, Words(s), s)
		}
	}
}

func TestRouteIsOneTopicUnderItsHashAndItsName(t *testing.T) {
	key := func(route string) string {
		in := release(donav1.RolloutStatus_STATE_PROMOTED, "", failingRoute(route))
		return IncidentOf(in, in.Status.Warnings).Topics[0].Key
	}
	if key("GET /orders") != key(classify.PrivateRoute("GET", classify.Hash("GET /orders"))) || key("GET /orders") == key("GET /cart") {
		t.Error("a route is announced twice, or a further route is not")
	}
}
