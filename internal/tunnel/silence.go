package tunnel

import "time"

// socketStatus is what the kernel knows about a connection. The zero value means that it is unknown.
type socketStatus struct {
	closed     bool // in both directions
	peerClosed bool // at least the peer's direction
	delivered  bool // the peer has acknowledged all that was written

	received    uint32        // segments of any kind
	transferred uint64        // bytes that were acknowledged or received
	sinceReply  time.Duration // since the last acknowledgement or data; the peer's own probes are neither
	probes      int           // keepalives or window probes since the last acknowledgement
	backoff     int           // rises with each retransmission timeout
}

// silence decides from a socket's status at each poll whether its peer is dead.
//
// Silence alone proves nothing while the peer's window is closed. The kernel then sends no keepalives,
// and before Linux 6.15 the pause between its window probes doubles up to two minutes. So the peer
// must also have ignored two probes or retransmissions, or have stopped its own regular probes.
type silence struct {
	interval time.Duration // between polls

	heard      socketStatus  // at the last poll that found a new segment
	polls      int           // since then
	elapsed    time.Duration // since then; on a busy machine, polls are late
	unanswered bool          // at the previous poll, so that a response has had time to arrive

	// Since data was last transferred:
	peerProbes bool          // the peer has sent a probe of its own
	longest    time.Duration // of the silences that have ended
}

// resume continues after a time without polls. If keepalives are unanswered, the silence has already begun.
func (s *silence) resume(now socketStatus) {
	*s = silence{interval: s.interval, heard: now}
	if now.probes > 0 {
		s.polls = int(now.sinceReply / s.interval)
	}
}

// missedProbes exceeds two, because the pause between the peer's probes may double too.
const missedProbes = 3

// observe takes the status at a poll, and the time since the previous one.
func (s *silence) observe(now socketStatus, sincePoll time.Duration) (dead bool) {
	s.polls++
	s.elapsed += sincePoll
	if now.transferred != s.heard.transferred {
		*s = silence{interval: s.interval, heard: now}
		return false
	}
	if now.received != s.heard.received {
		isProbe := now.sinceReply > sincePoll+s.interval/2
		*s = silence{interval: s.interval, heard: now, peerProbes: s.peerProbes || isProbe, longest: max(s.longest, s.elapsed)}
		return false
	}
	stoppedProbing := s.peerProbes && time.Duration(s.polls)*s.interval >= missedProbes*s.longest
	dead = s.polls >= pollsPerTimeout && (s.unanswered || stoppedProbing)
	s.unanswered = max(now.probes, now.backoff-s.heard.backoff) >= 2
	return dead
}
