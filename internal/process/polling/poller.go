package polling

import "time"

const (
	// restInterval limits the delay that a lost notification causes.
	restInterval = time.Second
	// quietPolls is more than one, because a notification can precede the change that it announces.
	quietPolls = 3
)

// A Poller paces a loop that polls for changes. It slows down while there are none, and a
// notification restores its interval. It is not safe for concurrent use.
type Poller struct {
	Interval time.Duration
	Changes  <-chan struct{} // nil: it never slows down

	quiet int // polls since the last activity
}

// Polled returns the wait after a poll.
func (p *Poller) Polled() time.Duration {
	select {
	case <-p.Changes:
		p.quiet = 0
	default:
		p.quiet = min(p.quiet+1, quietPolls)
	}
	if p.Resting() != nil {
		return Until(max(p.Interval, restInterval))
	}
	return Until(p.Interval)
}

// Resting returns Changes while the poller is slow, and otherwise nil, so that notifications
// do not wake a busy loop. Call Wake after receiving from it.
func (p *Poller) Resting() <-chan struct{} {
	if p.quiet < quietPolls {
		return nil
	}
	return p.Changes
}

// Wake restores the interval, and returns the wait until the next poll.
func (p *Poller) Wake() time.Duration {
	p.quiet = 0
	return Until(p.Interval)
}
