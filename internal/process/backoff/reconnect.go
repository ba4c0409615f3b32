package backoff

import "time"

const (
	base     = 500 * time.Millisecond
	ceiling  = 30 * time.Second
	sameHost = 5 * time.Second
)

// Backoff chooses the delays before a stream to a host is reopened. They are random, so that
// the clients of a failed host do not all reconnect together. It is not safe for concurrent use.
type Backoff struct {
	// Random returns a number in [0, 1).
	Random func() float64
	// Max lowers the longest delay, except after Longest. The default is 30 s.
	Max     time.Duration
	slow    bool
	tries   int
	healthy bool
}

// Applied resets the delay once a stream has delivered a message. Connecting is not enough.
func (b *Backoff) Applied() { b.tries, b.healthy, b.slow = 0, true, false }

// Next returns the delay after a stream has closed. After a healthy stream, that is up to
// 0.5 s if a host is available, and up to 5 s if the only host must restart first. After
// failures, the limit doubles from 0.5 s to 30 s.
func (b *Backoff) Next(hostAvailable bool) time.Duration {
	var limit time.Duration
	switch {
	case b.healthy && hostAvailable:
		limit = base
	case b.healthy:
		limit = sameHost
	default:
		limit = Exponential(base, ceiling, b.tries)
		if b.Max > 0 && !b.slow {
			limit = min(limit, b.Max)
		}
		b.tries++
	}
	b.healthy, b.slow = false, false
	return time.Duration(b.Random() * float64(limit))
}

// Longest raises the limit of the next delays to the maximum.
func (b *Backoff) Longest() { b.tries, b.healthy, b.slow = 6, false, true }
