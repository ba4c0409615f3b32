package snapshot

import "time"

// Coalesce bounds how often one name is published while changes go on. The zero
// value of a field takes the default that is named.
type Coalesce struct {
	First time.Duration // the window after a first change: 20 ms
	// Max is what windows double up to while changes go on: 450 ms, so that a change
	// and its way to watchers, also those of another host, take no more than 500.
	Max   time.Duration
	Quiet time.Duration // after so long without a publication windows begin anew: 2 s
	// Removals is how many removals skip the wait until the next quiet: 4. Instances
	// that come and go all the time would else be a publication each.
	Removals int
}

func (c Coalesce) withDefaults() Coalesce {
	if c.First <= 0 {
		c.First = 20 * time.Millisecond
	}
	if c.Max <= 0 {
		c.Max = 450 * time.Millisecond
	}
	if c.Quiet <= 0 {
		c.Quiet = 2 * time.Second
	}
	if c.Removals <= 0 {
		c.Removals = 4
	}
	c.Max = max(c.Max, c.First)
	return c
}

// pace says when a change may be published. It has no clock of its own.
type pace struct {
	rule   Coalesce
	window time.Duration
	last   time.Time // of the last publication; zero before the first
	held   bool      // something has waited since then
	early  int       // removals that did not wait, since the last quiet
	burst  burst
}

const (
	burstGaps    = 3 // a silence of so many average gaps ends a burst
	burstFlushes = 4 // limits the extra publications of a burst that keeps resuming
)

// burst is a run of changes that are less than the longest window apart.
type burst struct {
	version     uint64
	first, last time.Time
	gaps        int
	flushes     int
}

// observe notes the newest version.
func (p *pace) observe(version uint64, now time.Time) {
	switch b := &p.burst; {
	case version == b.version:
	case now.Sub(b.last) >= p.rule.Max:
		*b = burst{version: version, first: now, last: now}
	default:
		b.version, b.last = version, now
		b.gaps++
	}
}

// flushAt shortens a wait until the end of the window to the end of the burst, after
// which there is nothing left to coalesce. Removals that skipped the wait count against
// the limit, so a flapping service does not get both allowances.
func (p *pace) flushAt(windowEnd time.Time) time.Time {
	b := &p.burst
	if b.gaps == 0 || b.flushes+p.early >= burstFlushes {
		return windowEnd
	}
	silence := max(p.rule.First/2, burstGaps*b.last.Sub(b.first)/time.Duration(b.gaps))
	if end := b.last.Add(silence); end.Before(windowEnd) {
		return end
	}
	return windowEnd
}

// due is the earliest time at which a change that is known at now goes out.
func (p *pace) due(now time.Time) time.Time {
	if p.last.IsZero() || now.Sub(p.last) >= p.rule.Quiet {
		return now
	}
	if at := p.last.Add(p.window); at.After(now) {
		p.held = true
		if at = p.flushAt(at); at.After(now) {
			return at
		}
		p.burst.flushes++
	}
	return now
}

// mayHurry reports whether a removal may still go out before it is due.
func (p *pace) mayHurry() bool { return p.early < p.rule.Removals }

// published notes that a change went out, a removal before it was due or not, and
// opens the next window. It is twice as long as the last one while changes come faster
// than the longest window lets them go; changes that come by themselves, however many,
// wait for none.
func (p *pace) published(now time.Time, early bool) {
	gap := now.Sub(p.last)
	quiet := p.last.IsZero() || gap >= p.rule.Quiet
	switch {
	case quiet, !p.held && gap >= p.rule.Max: // no faster than windows would let them
		p.window = p.rule.First
	default:
		p.window = min(2*p.window, p.rule.Max)
	}
	if quiet {
		p.early = 0
	}
	if early {
		p.early++
	}
	p.last, p.held = now, false
}
