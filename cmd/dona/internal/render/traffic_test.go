package render

import (
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestStatusNamesWeightsThatAreNotInEffect(t *testing.T) {
	for share, want := range map[uint32]bool{8000: false, 10000: true} {
		reply := &donav1.StatusReply{
			Config:  &donav1.ConfigSnapshot{Weights: []*donav1.VariantWeight{{Variant: "v1", Weight: 80}, {Variant: "v2", Weight: 20}}},
			Traffic: &donav1.TrafficSplit{Shares: []*donav1.VariantShare{{Variant: "v1", BasisPoints: share}, {Variant: "v2", BasisPoints: 10000 - share}}},
		}
		text := strings.Join(Style{}.variants(reply), "\n")
		if strings.Contains(text, "the configured weights are v1 80 %, v2 20 %") != want {
			t.Errorf("with %d basis points in effect:\n%s", share, text)
		}
	}
}
