package report

import (
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// delayedPeriod is how many seconds of delayed events share a timestamp, so that a delayed
// batch is about as small as a prompt one. Only an outage makes a batch span several periods.
const delayedPeriod = 20

// delayedTime returns the timestamp for a delayed event, and makes room for its exposures.
func (g *gather) delayedTime(now time.Time) time.Time {
	second := now.Unix()
	// A unit still counts once per second, as it does with a batch every second.
	if second != g.groupedAt || g.exposed > maxExposures/2 {
		g.groupExposures()
		g.groupedAt = second
	}
	if age := second - g.delayedFrom; age < 0 || age >= delayedPeriod {
		g.delayedFrom = second
	}
	return time.Unix(g.delayedFrom, 0)
}

// takeMergedCalls removes the successes, and returns one item for those that differ only in latency.
func (g *gather) takeMergedCalls(caller string) (items []*donav1.CallOutcome) {
	merged := map[callKey]*donav1.CallOutcome{}
	for k, n := range g.calls {
		latency := k.latency
		if latency == 0 { // not measured, so it must not lower the mean
			continue
		}
		delete(g.calls, k)
		k.latency = 0
		item := merged[k]
		if item == nil {
			item = k.outcome(caller, 0)
			merged[k], items = item, append(items, item)
		}
		item.Count += *n
		item.LatencyUs += latency * uint64(*n)
		item.LatenciesUs, item.LatencyCounts = append(item.LatenciesUs, latency), append(item.LatencyCounts, *n)
	}
	for _, item := range items {
		item.LatencyUs /= uint64(item.Count)
	}
	return items
}

// dateDelayed gives the current period's calls and exposures the time of sending. The host's
// statistics of the last minute would otherwise always lack the delayed part.
func (g *gather) dateDelayed(b *donav1.StatsBatch, now time.Time) {
	date := func(ms *int64) {
		if *ms == 1000*g.delayedFrom && now.Unix()-g.delayedFrom < delayedPeriod {
			*ms = now.UnixMilli()
		}
	}
	for _, c := range b.Calls {
		date(&c.UnixMs)
	}
	for _, e := range b.Exposures {
		date(&e.UnixMs)
	}
}
