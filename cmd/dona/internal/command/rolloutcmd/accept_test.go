package rolloutcmd

import (
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestAcceptingAfterThePromotionAppliesNow(t *testing.T) {
	v := &donav1.VariantStatus{Variant: "v2", State: donav1.VariantStatus_STATE_SERVING}
	if got := afterAccepting(v, &donav1.RolloutStatus{State: donav1.RolloutStatus_STATE_PROMOTED}); !strings.Contains(got, "applies to v2 now") {
		t.Errorf("got %q", got)
	}
}
