package render

import (
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestReportCountsAbandonedRequestsAfterThePromotion(t *testing.T) {
	after := &donav1.TrafficAfterPromotion{All: &donav1.ComparedTraffic{Canary: &donav1.Cohort{Requests: 60}}}
	d := &donav1.RolloutDetail{Status: &donav1.RolloutStatus{CanaryVariant: "v2"}, TrafficAfterPromotion: after}
	if got := promotedFact(d, Clean); !strings.HasSuffix(got, "0 of 60 requests failed on v2") {
		t.Errorf("got %q", got)
	}
	for range 2 {
		after.Points = append(after.Points, &donav1.RolloutPoint{Canary: &donav1.VariantStats{Abandoned: 4}, Stable: &donav1.VariantStats{Abandoned: 1}})
	}
	if got := promotedFact(d, Clean); !strings.HasSuffix(got, "0 of 60 requests failed on v2, and callers gave up on 8 more") {
		t.Errorf("got %q", got)
	}
}
