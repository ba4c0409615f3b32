// Package polling aligns a process's polling loops, so that they share wake-ups. Waking an idle
// Go process costs several times as much CPU as a poll that finds no change.
package polling

import "time"

// epoch differs between processes, so that those of a fleet do not poll together.
var epoch = time.Now()

// Until returns the time until the next multiple of a positive interval, which is at most interval.
func Until(interval time.Duration) time.Duration {
	elapsed := time.Since(epoch) % interval
	if elapsed < 0 { // a simulated clock can precede the epoch
		return -elapsed
	}
	return interval - elapsed
}

// Next returns a channel that receives once, at the next multiple of interval.
func Next(interval time.Duration) <-chan time.Time { return time.After(Until(interval)) }
