package service_test

import (
	"slices"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

func TestOverviewListsRecentQuarantines(t *testing.T) {
	w, advance := newWorldWithClock(t)
	expect := func(want ...string) {
		t.Helper()
		w.view(func(tx store.ReadTx) error {
			summary, err := w.plane.Overview(tx, "web")
			var got []string
			for _, q := range summary.RecentQuarantines {
				got = append(got, q.Variant)
			}
			if !slices.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
			return err
		})
	}
	for _, variant := range []string{"c", "a", "d", "b"} {
		advance(time.Hour)
		w.update(func(tx store.Tx) error { return w.plane.Quarantine(tx, "web", variant, "r", "bad") })
	}
	expect("b", "d", "a")
	advance(23 * time.Hour)
	expect("b")
}
