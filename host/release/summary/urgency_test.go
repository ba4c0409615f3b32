package summary

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	promoted    = donav1.RolloutStatus_STATE_PROMOTED
	progressing = donav1.RolloutStatus_STATE_PROGRESSING
	rolledBack  = donav1.RolloutStatus_STATE_ROLLED_BACK
)

func TestUsersFailing(t *testing.T) {
	for name, c := range map[string]struct {
		edit func(*statev1.Concern)
		want bool
	}{
		"a route":       {func(*statev1.Concern) {}, true},
		"both versions": {func(c *statev1.Concern) { c.Shared = true }, true},
		"ended":         {func(c *statev1.Concern) { c.EndedUnix = 1 }, false},
		"slow":          {func(c *statev1.Concern) { c.Symptom = "slow" }, false},
		"a bot":         {func(c *statev1.Concern) { c.Excuse = "It may be a bot" }, false},
		"a JSON field":  {func(c *statev1.Concern) { c.Kind = statev1.Concern_KIND_SHAPE }, false},
	} {
		route := failingRoute("GET /")
		c.edit(route)
		if s := Of(release(promoted, "", route)); s.UsersFailing != c.want || c.want && !s.NeedsAttention {
			t.Errorf("%s: got %v", name, s)
		}
	}
	if s := Of(release(rolledBack, "a reason")); s.UsersFailing {
		t.Errorf("a finished rollback: got %v", s)
	}
}

// The tracker's alarm comes and goes while about nine requests in ten fail.
func TestOutageHasOneLevel(t *testing.T) {
	for _, outage := range []*donav1.Outage{nil, {Requests: 100, Failed: 91}} {
		for _, subject := range []string{"", "GET /"} {
			route := failingRoute(subject)
			route.Shared = true
			in := release(promoted, "", route)
			in.Outage, in.Recent = outage, callstats.Rate{Bad: 88, Total: 100}
			for _, s := range []*donav1.ReleaseSummary{Of(in), IncidentOf(in, in.Status.Warnings).Summary} {
				if s.Level != failed || !s.UsersFailing {
					t.Errorf("%q with the outage %v: got %v", subject, outage, s)
				}
			}
		}
	}
}

// Scripts go back on a warning, and failed would mean that no version works.
func TestOutageOfOneVersionIsAWarning(t *testing.T) {
	successor := release(promoted, "")
	successor.Replaced = &statev1.VariantRecord{Variant: "v1", FailingSuccessor: "v2"}
	for _, in := range []Input{release(promoted, "", failingRoute("")), successor} {
		in.Outage, in.Recent = &donav1.Outage{Requests: 100, Failed: 100}, callstats.Rate{Bad: 100, Total: 100}
		if s := Of(in); s.Level != warning || !s.UsersFailing || s.Actions[0].Kind != donav1.ReleaseSummary_Action_KIND_GO_BACK {
			t.Errorf("got %v", s)
		}
	}
}

func TestSharedOutageWithoutARouteHasItsOwnHeadline(t *testing.T) {
	in := release(progressing, "")
	in.Rollout.SharedFault, in.Recent = true, callstats.Rate{Bad: 80, Total: 100}
	if s := Of(in); s.Level != failed || s.Headline != "most requests fail on both versions" {
		t.Errorf("got %v", s)
	}
}

func TestHeadlineNamesTheSymptomOfASuccessor(t *testing.T) {
	for _, c := range []struct{ symptom, name, want string }{
		{"", "", "v2 is failing requests"},
		{"slow responses in 9 of 10 requests", "slow", "v2 is slow"},
		{"denied responses in 9 of 10 requests", "denied", "requests are denied on v2"},
		{"slow responses in 9 of 10 requests", "", "requests respond differently on v2"}, // the name of the symptom is unknown
	} {
		in := release(promoted, "")
		in.Replaced = &statev1.VariantRecord{Variant: "v1", FailingSuccessor: "v2", FailingSymptom: c.symptom, FailingSymptomName: c.name}
		if s := Of(in); s.Headline != c.want || s.UsersFailing == (c.name == "slow") || !strings.Contains(s.Now, "not roll back") {
			t.Errorf("got %v, want %s", s, c.want)
		}
	}
}

func TestRehearsedPageHasLostItsContent(t *testing.T) {
	for _, difference := range []string{"asset:GET /", "empty:GET /"} {
		in := release(rolledBack, "a reason")
		in.Status.Difference, in.Rollout.LostContent = difference, difference == "asset:GET /"
		in.Status.Analysis = []*donav1.AnalysisResult{{Name: rehearse.CheckName, Provider: rehearse.Provider, Verdict: donav1.Verdict_VERDICT_BREACH}}
		if got := Of(in).Headline; got != "v2 was rolled back, because GET / has lost its content" {
			t.Errorf("%s: got %s", difference, got)
		}
	}
}

func TestLatestStepCountsAbandonedRequests(t *testing.T) {
	in := release(progressing, "")
	in.Status.CanaryRequests, in.Status.CanaryErrors, in.Status.CanaryAbandoned = 10, 1, 5
	if got := Of(in).Evidence[0].Text; got != "1 of 15 requests failed, and callers gave up on 5" {
		t.Errorf("got %s", got)
	}
}

func TestReplacedGateDecidesDuringTheSteps(t *testing.T) {
	in := release(progressing, "", failingRoute("POST /save"))
	in.OwnGate = true
	if now := Of(in).Now; !strings.HasSuffix(now, "your own check decides about a rollback.") {
		t.Errorf("got %s", now)
	}
}
