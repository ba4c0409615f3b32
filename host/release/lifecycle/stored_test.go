package lifecycle_test

import (
	"testing"

	"github.com/dodona-project/dodona/host/release/lifecycle"
	"github.com/dodona-project/dodona/host/store/oldrecords"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestAStoredStandbyStillAwaitsVisitors(t *testing.T) {
	stored := &statev1.VariantRecord{Blocker: "it is the fallback until visitors have used its successor"} // from 0.9.0
	oldrecords.Convert(&statev1.VariantHistory{Variants: []*statev1.VariantRecord{stored}})
	if stored.Blocker != lifecycle.AwaitsVisitors {
		t.Errorf("got %q, which would raise a warning", stored.Blocker)
	}
}
