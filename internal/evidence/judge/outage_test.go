package judge

import (
	"testing"
	"time"
)

// busyMinutes sends three requests a second to the new version, of which 40% fail, as do their retries.
// A test moves a retry to the old version every 10 s. It reports whether that has become a proof.
func (s *site) busyMinutes(minutes int, oldStatus int) (proven bool) {
	for second := range minutes * 60 {
		now := s.now.Add(time.Second)
		send := func(to uint8, client uint32, status int) {
			o := s.outcome(to, client, board, status)
			o.Ended, o.Received = now, now
			s.Add(o)
		}
		client := s.random.Uint32N(1000)
		switch {
		case second%10 == 0:
			send(onNew, client, 500)
			send(fromTest, client, oldStatus)
		case second%10 < 5:
			send(onNew, client, 500)
			send(onNew, client, 500)
		default:
			send(onNew, client, 200)
			send(onNew, client+1, 200)
		}
		send(onNew, client+2, 200)
		s.now = now
		proven = proven || second%10 == 9 && s.worst().Level == Proven
	}
	return proven
}

// A busy route's log covers only a minute or two. In a long partial outage, one of those is bound to
// have only successes of the old version.
func TestLuckyMinutesInASharedOutageAreNoProof(t *testing.T) {
	if !newSite(1).busyMinutes(5, 200) {
		t.Fatal("no proof, although the old version has never failed")
	}
	s := newSite(1)
	s.busyMinutes(1, 500)
	if s.busyMinutes(5, 200) {
		t.Error("a proof, although the old version has just failed too")
	}
	if !s.busyMinutes(10, 200) {
		t.Error("no proof, although the old version has worked for 15 minutes")
	}
}
