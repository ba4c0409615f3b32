package tunnel

import (
	"slices"
	"testing"
	"time"
)

// Each case is the seconds at which something happens while a peer's window is closed.
func TestSilenceDuringAStall(t *testing.T) {
	every := func(step, last int) (times []int) {
		for at := step; at <= last; at += step {
			times = append(times, at)
		}
		return times
	}
	doubling := []int{1, 2, 3, 6, 13, 26, 51, 102, 204, 324, 444}
	for name, c := range map[string]struct {
		ownProbes, lost, peerProbes []int
		deadAt                      int // 0 = never
	}{
		"live":                    {ownProbes: doubling},
		"live, one probe is lost": {ownProbes: doubling, lost: []int{51}},
		"live, with keepalives":   {ownProbes: doubling, peerProbes: every(4, 500)},
		"live, slow keepalives":   {ownProbes: doubling, peerProbes: every(75, 500)},
		"dead, capped backoff":    {ownProbes: every(4, 500), lost: every(4, 500)[30:], deadAt: 135},
		"dead, keepalives stop":   {ownProbes: doubling, lost: doubling[8:], peerProbes: every(4, 120), deadAt: 135},
		"dead, slow keepalives":   {ownProbes: doubling, lost: doubling[8:], peerProbes: every(15, 120), deadAt: 165},
		"dead, no keepalives":     {ownProbes: doubling, lost: doubling[8:], deadAt: 325},
	} {
		t.Run(name, func(t *testing.T) {
			const interval = DefaultDeadPeerTimeout / pollsPerTimeout
			s := silence{interval: interval}
			var status socketStatus
			for now := time.Duration(0); now < 500*time.Second; now += time.Second / 2 {
				status.sinceReply += time.Second / 2
				at := func(times []int) bool { return now%time.Second == 0 && slices.Contains(times, int(now/time.Second)) }
				switch {
				case at(c.lost):
					status.probes++
				case at(c.ownProbes):
					status = socketStatus{received: status.received + 1}
				case at(c.peerProbes):
					status.received++
				}
				if now%interval != 0 || !s.observe(status, interval) {
					continue
				}
				if late := now - time.Duration(c.deadAt)*time.Second; late < 0 || late > 2*interval {
					t.Errorf("dead at %s, want %d s", now, c.deadAt)
				}
				return
			}
			if c.deadAt != 0 {
				t.Error("the death was not noticed")
			}
		})
	}
}
