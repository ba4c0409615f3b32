package residency

import (
	"slices"
	"testing"
)

func TestFlowsSurviveTheirEntry(t *testing.T) {
	want := []Flow{
		{Route{"orders", "eu-west", Checked, "eu", "us-east", Declared, Crossing}, 7, 2, 1, Span{1000, 2000}},
		{Route{CallerSource: Unknown, EndpointSource: Unknown, Result: Unplaced}, 1, 0, 0, Span{5, 5}},
	}
	detail := FlowDetail(want)
	value := func(key string) string { return detail[key] }
	var got []Flow
	if err := EachFlow(value, func(f Flow) { got = append(got, f) }); err != nil || !slices.Equal(got, want) {
		t.Fatalf("got %v, %v", got, err)
	}
	for _, damage := range [][2]string{{"result", "crossing"}, {"boundary", "eu,-,-"}, {"count", "7,x"}, {"caller", ""}, {"last_ms", "2000"}} {
		detail = FlowDetail(want)
		detail[damage[0]] = damage[1]
		if EachFlow(value, func(Flow) {}) == nil {
			t.Errorf("accepted %s=%q", damage[0], damage[1])
		}
	}
}
