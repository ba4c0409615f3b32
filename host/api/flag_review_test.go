package api_test

import (
	"maps"
	"slices"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestFlagToQuarantinedVariantMovesNobody(t *testing.T) {
	g := newGitops(t)
	g.variant("web", "v1")
	g.variant("web", "v3")
	g.apply("service: web\nvariant: v3\nfrom: v1\nrollout: {steps: [10, 100], step: 1h}")
	g.until("web", donav1.RolloutStatus_STATE_PROGRESSING)
	g.apply("service: web\nflags: {old: {percent: 20, variant: v3, match: ['10% -> v3']}}")
	g.steer(donav1.ControlRolloutRequest_ACTION_ROLLBACK)

	for _, c := range []struct {
		definition string
		moved      uint32
		warns      bool
	}{
		{"{percent: 50, variant: v3, match: ['30% -> v3']}", 0, true},
		{"{percent: 20, variant: v1}", 2000, false},
	} {
		got := g.diff("service: web\nflags: {old: " + c.definition + "}")
		warns := slices.Contains(got.Warnings, "flag old routes nobody to v3, which is quarantined")
		change := got.Changes[0]
		if change.MovedBasisPoints != c.moved || warns != c.warns || (len(change.Impact) == 0) != (c.moved == 0) {
			t.Errorf("%s: %v", c.definition, got)
		}
	}

	g.apply("service: web\nflags: {off: {disabled: true, match: ['a = b -> v1', 'a = c -> v3', 'a = d -> v4']}}")
	reply, err := donav1.NewFlagsClient(g.conn).ListFlags(ctx(t), &donav1.ListFlagsRequest{Service: "web", Flag: "off"})
	fatal(t, err)
	want := map[string]string{"v3": "is quarantined", "v4": "has no eligible endpoint"}
	if got := reply.Flags[0].UnavailableVariants; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestDiffNamesTheChangedValuesOfAShortList(t *testing.T) {
	g := newGitops(t)
	segment := func(rule string) string { return "service: web\nsegments: {beta: {match: ['" + rule + "']}}" }
	g.apply(segment("@unit in u1,u8 and plan = pro"))
	got := g.diff(segment("@unit in u1,u8u9 and plan = free")).Changes[0].Impact
	if want := []string{"adds listed values of @unit (1): u8u9", "removes listed values of @unit (1): u8"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSummariesCountSegments(t *testing.T) {
	g := newGitops(t)
	g.apply("service: web\nsegments: {beta: {match: ['@unit in u1']}}\nflags: {a: {type: bool}, b: {type: bool}}")
	for _, view := range []donav1.SummaryView{donav1.SummaryView_SUMMARY_VIEW_UNSPECIFIED, donav1.SummaryView_SUMMARY_VIEW_STATUS} {
		page, err := donav1.NewInsightsClient(g.conn).ListServiceSummaries(ctx(t), &donav1.ListServiceSummariesRequest{View: view})
		fatal(t, err)
		if got := page.Services[0].Segments; got != 1 {
			t.Errorf("%v: %d segments, want 1", view, got)
		}
	}
}
