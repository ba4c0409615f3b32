package reports

import (
	"hash/maphash"
	"maps"
	"slices"
	"testing"
	"time"
)

func TestSchedule(t *testing.T) {
	now := time.Unix(1_800_000_000, 300e6)
	for _, c := range []struct{ callers, slots, most int }{{200, 1, 200}, {10_000, slotsPerRound, 850}} {
		s := schedule{seed: maphash.MakeSeed(), booked: map[int64]int{}}
		s.book("web", now.Add(time.Hour)) // before the clock was set back
		for range c.callers {
			if wait := s.book("web", now); wait <= 0 || wait > round {
				t.Fatalf("got a delay of %v", wait)
			}
		}
		if len(s.booked) > c.slots || slices.Max(slices.Collect(maps.Values(s.booked))) > c.most {
			t.Errorf("%+v: got %v", c, s.booked)
		}
	}
}
