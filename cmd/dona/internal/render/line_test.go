package render

import (
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestGoBackPointsOutDifferences(t *testing.T) {
	v := &donav1.VariantStatus{
		Service: "web", Variant: "v2", State: donav1.VariantStatus_STATE_QUARANTINED,
		Rollout: &donav1.RolloutStatus{State: donav1.RolloutStatus_STATE_ROLLED_BACK},
	}
	if got := GoBack(v); !strings.HasSuffix(got, "dona rollout lift web v2") {
		t.Errorf("without differences: %s", got)
	}
	v.Rollout.Differences = []string{"not-found:GET /cart"}
	if got := GoBack(v); !strings.Contains(got, "accept") || !strings.HasSuffix(got, "dona rollout report web --variant v2") {
		t.Errorf("with a difference: %s", got)
	}
}
