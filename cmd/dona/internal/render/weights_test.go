package render

import (
	"regexp"
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestStatusShowsTheWeightsOfTheStrategy(t *testing.T) {
	type weights = map[string]uint32
	endpoints := []*donav1.Endpoint{
		{Id: "a", Variant: "v1", Zone: "east", LbWeight: 100},
		{Id: "b", Variant: "v1", Zone: "east", LbWeight: 50},
		{Id: "c", Variant: "v1", Zone: "west", LbWeight: 100},
		{Id: "d", Variant: "v1", Zone: "west"},
		{Id: "e", Variant: "v2", Zone: "west", LbWeight: 100},
	}
	split := []*donav1.VariantWeight{{Variant: "v2", Weight: 10}, {Variant: "v1", Weight: 90}}
	byZone := &donav1.Plan{GroupWeights: weights{"east": 9, "west": 1}}
	for _, c := range []struct {
		plan  *donav1.Plan
		split []*donav1.VariantWeight
		want  string
	}{
		{nil, split, "100, 50, 100, draining, 100"},
		{&donav1.Plan{Weights: weights{"a": 9, "b": 1, "c": 0, "d": 5}}, split, "9, 1, 0, draining, 100"},
		{byZone, split, "60 %, 30 %, 10 %, draining, 100 %"},
		{byZone, nil, "60 %, 30 %, 5 %, draining, 5 %"},
		{&donav1.Plan{Algorithm: donav1.Algorithm_ALGORITHM_TIERED, GroupTiers: weights{"west": 1}}, split, "100, 50, backup (tier 1), draining, 100"},
		{&donav1.Plan{ZonePlans: []*donav1.ZonePlan{{Zone: "west"}, {Zone: "east"}, {Zone: "west", Variant: "v2"}}}, split,
			"100, 50, 100, draining, 100, the strategy has other weights for callers in east, west (use --json to list them)"},
	} {
		config := &donav1.ConfigSnapshot{Endpoints: endpoints, Weights: c.split, Plan: c.plan}
		var cells []string
		for _, row := range (Style{}).endpoints(&donav1.StatusReply{Config: config})[1:] {
			columns := regexp.MustCompile(`  +`).Split(row, -1)
			cells = append(cells, columns[len(columns)-1])
		}
		if got := strings.Join(cells, ", "); got != c.want {
			t.Errorf("plan %v: got %s, want %s", c.plan, got, c.want)
		}
	}
}
