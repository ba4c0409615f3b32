package judge

import (
	"slices"
	"testing"
	"time"
)

// An earlier failure must not make a stall look as if it had lasted.
func TestStallAfterABackgroundErrorIsNoProof(t *testing.T) {
	for seconds, want := range map[int]bool{4: false, 12: true} {
		s := newSite(1)
		s.promoted = false
		began, client := s.now, uint32(0)
		sendAt := func(second int, to uint8, status int) {
			client++
			o := s.outcome(to, client, board, status)
			o.Ended = began.Add(time.Duration(second) * time.Second)
			o.Received = o.Ended
			s.Add(o)
		}
		sendAt(1, onNew, 200)
		for second := 2; second < 20+seconds; second++ {
			stalled := second >= 20
			for i := range 3 {
				status := 200
				if stalled || second%8 == 2 && i == 0 {
					status = 500
				}
				sendAt(second, onNew, status)
				sendAt(second, onOld, 200)
			}
		}
		proven := slices.ContainsFunc(s.Evaluate(Question{}), func(f Finding) bool { return f.Level == Proven })
		if proven != want {
			t.Errorf("after failing for %d s, proven is %t", seconds, proven)
		}
	}
}
