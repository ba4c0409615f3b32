package summary

import (
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// releaseOfFix returns v3's rollout, while saving has a warning on v2.
func releaseOfFix(state donav1.RolloutStatus_State) Input {
	in := release(state, "a reason", failingRoute("POST /save"))
	in.Rollout.Id, in.Status.CanaryVariant, in.Status.StableVariant, in.Share = "r2", "v3", "v2", 2500
	return in
}

func labels(s *donav1.ReleaseSummary) string {
	var all []string
	for _, a := range s.Actions {
		all = append(all, a.Label)
	}
	return strings.Join(all, "; ")
}

const pastTheFix = "Go back to v1 from v2, and cancel v3"

func TestNewestReleaseLeads(t *testing.T) {
	for _, c := range []struct {
		state                      donav1.RolloutStatus_State
		level                      donav1.ReleaseSummary_Level
		variant, headline, actions string
	}{
		{progressing, warning, "v2", "v3 is being released, with no fault so far; POST /save fails on v2 for 4 users", pastTheFix + "; Accept as intended"},
		{donav1.RolloutStatus_STATE_PAUSED, warning, "v2", "an operator has paused the release of v3; POST /save fails on v2 for 4 users", "Resume; " + pastTheFix},
		{promoted, ok, "v3", "v3 is live, and replaces v2, on which POST /save failed", "Details"},
		{rolledBack, failed, "v3", "v3 was rolled back; POST /save fails on v2 for 4 users", "Go back to v1 from v2; Details"},
	} {
		s := Of(releaseOfFix(c.state))
		leads := s.Variant == c.variant && s.Headline == c.headline && labels(s) == c.actions
		isRanked := s.Level == c.level && s.UsersFailing == (c.state != promoted)
		if !leads || !isRanked || !strings.Contains(s.String(), "v2: 9 of 10 requests failed") {
			t.Errorf("%s: got %v", c.state, s)
		}
	}
}

func TestPredecessorDoesNotHideAFaultOfTheFix(t *testing.T) {
	in, own := releaseOfFix(progressing), failingRoute("GET /board")
	own.Variant, own.Control, own.Predecessor, own.Warning = "v3", "v2", "v2", "about v3"
	in.History.Suspicions.Concerns = append(in.History.Suspicions.Concerns, own)
	in.Status.Warnings = append(in.Status.Warnings, own.Warning)
	incident := IncidentOf(in, in.Status.Warnings)
	for _, s := range []*donav1.ReleaseSummary{Of(in), incident.Summary} {
		if !strings.HasPrefix(s.Headline, "GET /board fails on v3") || s.Actions[0].Label != "Go back to v2 from v3" || len(incident.Topics) != 2 {
			t.Errorf("got %v with the topics %v", s, incident.Topics)
		}
	}
}

func TestAlarmAboutThePredecessorNamesTheFixThatItsActionEnds(t *testing.T) {
	in := releaseOfFix(progressing)
	incident := IncidentOf(in, in.Status.Warnings)
	if s := incident.Summary; s.Variant != "v2" || s.Actions[0].Label != pastTheFix || incident.Headline() != "POST /save fails on v2 for 4 users" {
		t.Errorf("got %q with %v", incident.Headline(), s)
	}
}

func TestOutdatedRolloutOffersNoWayBack(t *testing.T) {
	in := release(promoted, "", failingRoute("POST /save"))
	in.Past, in.Outdated = true, true
	if s := Of(in); labels(s) != "Accept as intended" {
		t.Errorf("got %v", s)
	}
}

func TestFixEndsTheTroubleOfAVersionThatServesAgain(t *testing.T) {
	in := releaseOfFix(promoted)
	in.Status.Warnings = []string{"v2 was rolled back, but serves again"}
	in.History.BakeRollback = &statev1.BakeRollback{Rejected: "v2", Restored: "v1", Alarm: in.Status.Warnings[0]}
	if s := Of(in); s.Level != ok || s.NeedsAttention {
		t.Errorf("got %v", s)
	}
}

func TestFixNamesTheCheckThatItsPredecessorFailed(t *testing.T) {
	in := releaseOfFix(promoted)
	breach := in.History.Suspicions.Concerns[0]
	breach.Kind, breach.Subject = statev1.Concern_KIND_CHECK_BREACHED, "orders"
	if got := Of(in).Headline; got != `v3 is live, and replaces v2, on which the check "orders" failed` {
		t.Errorf("got %s", got)
	}
}

func TestOperatorsReasonIsComplete(t *testing.T) {
	const reason = "rolled back by an operator (wrong prices; reported by support; do not retry)"
	in := release(rolledBack, reason)
	in.Rollout.ByOperator = true
	if got := Of(in).Evidence[0].Text; got != reason {
		t.Errorf("got %s", got)
	}
}
