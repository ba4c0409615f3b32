package backoff

import "time"

// Aligned adjusts a periodic wait by up to 5% or 50 ms, so that it ends on a wall-clock
// slot. Clients with synchronized clocks then reach the host in small groups: waking up
// costs an idle host more than a heartbeat does.
func Aligned(wait time.Duration) time.Duration {
	now := time.Now()
	return now.Add(wait).Round(min(wait/10, 100*time.Millisecond)).Sub(now)
}
