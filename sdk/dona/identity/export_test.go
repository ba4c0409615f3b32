package identity

import "time"

// SetClockBack makes the current SVID look as it does after the wall clock was set back by d.
func SetClockBack(r *Rotating, d time.Duration) {
	s := *r.now.Load()
	s.got = s.got.Add(d)
	r.publish(&s)
}
