package reports

import (
	"time"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// A call that is dated outside these limits has a wrong time. Old ones come from disk caches.
	maxCallAgeMS   = int64(30 * 24 * time.Hour / time.Millisecond)
	maxCallAheadMS = int64(24 * time.Hour / time.Millisecond)

	// delayedPeriodMS is how far a call of a delayed batch can be from its timestamp. The SDK gives
	// the calls of that period either the time of the first one, or that of sending.
	delayedPeriodMS = 20_000
	// longCallMS is the age from which a caller lists a call as open.
	longCallMS = 1000
	// A caller with pagedOpenItems or more lists them over several batches, within pagedOpenMS.
	pagedOpenItems = 256
	pagedOpenMS    = 60_000
)

// callTimes dates the items of one report by the store's clock.
type callTimes struct {
	nowMS    int64
	offsetMS int64 // to add to a time by the host's clock
	delayed  bool
	paged    bool
	// covered is the time since the caller's previous report. It is an estimate unless accounted is set.
	covered   residency.Span
	accounted bool
}

func newCallTimes(r *report, now, wall time.Time) callTimes {
	c := callTimes{nowMS: now.UnixMilli(), delayed: r.delayed}
	// A smaller difference is mostly the time between the two readings, and would move calls
	// across the end of a second or a day.
	if offset := now.Sub(wall); offset.Abs() >= time.Second {
		c.offsetMS = offset.Milliseconds()
	}
	open := 0
	for _, items := range r.items {
		open += len(items.open)
	}
	c.paged = open >= pagedOpenItems
	c.covered = residency.Span{FromMS: c.nowMS - delayedPeriodMS, ToMS: c.nowMS}
	began := max(r.account.GetPreviousThroughUnixMs(), r.account.GetStartedUnixMs())
	if c.plausible(began) && c.plausible(r.account.GetThroughUnixMs()) {
		c.covered, c.accounted = c.span(began, r.account.GetThroughUnixMs()), true
	}
	return c
}

// plausible reports whether a time by the host's clock can be that of a call.
func (c callTimes) plausible(unixMS int64) bool {
	wallMS := c.nowMS - c.offsetMS
	return unixMS >= wallMS-maxCallAgeMS && unixMS <= wallMS+maxCallAheadMS
}

// span converts two plausible times. Nothing that is reported has happened later than now.
func (c callTimes) span(fromMS, toMS int64) residency.Span {
	return residency.Span{FromMS: min(fromMS+c.offsetMS, c.nowMS), ToMS: min(max(fromMS, toMS)+c.offsetMS, c.nowMS)}
}

// ended returns when the calls of an item ended. If their time is wrong, it returns false and the
// time that the report covers.
func (c callTimes) ended(item flowKey) (span residency.Span, ok bool) {
	startMS := item.second * 1000
	switch {
	case item.undated:
		return residency.Span{FromMS: c.nowMS, ToMS: c.nowMS}, true
	case !c.plausible(startMS):
		return c.covered, false
	case item.loadReport: // it is dated at the start of its interval
		return c.span(startMS, c.nowMS-c.offsetMS), true
	case !c.delayed:
		return c.span(startMS, startMS+999), true
	}
	span = c.span(startMS-delayedPeriodMS, startMS+delayedPeriodMS)
	if c.accounted && c.covered.FromMS <= span.ToMS {
		span.FromMS = max(span.FromMS, c.covered.FromMS)
	}
	return span, true
}

// lasted returns the time in which the longest call of an item was open, if it was a long one.
func (c callTimes) lasted(item flowItem, ended residency.Span) (span residency.Span, long bool) {
	durationMS := int64(min(item.longestUS, limits.LatencyUs) / 1000)
	return residency.Span{FromMS: ended.FromMS - min(durationMS, maxCallAgeMS), ToMS: ended.ToMS}, durationMS >= longCallMS
}

// open returns the time in which calls were open, as far as no earlier report has covered it.
func (c callTimes) open(calls *donav1.OpenCalls) residency.Span {
	span := c.covered
	span.FromMS -= longCallMS // the previous report did not list them if they were younger
	if c.paged {
		span.FromMS -= pagedOpenMS
	}
	if c.plausible(calls.ClosedUnixMs) {
		span.ToMS = min(calls.ClosedUnixMs+c.offsetMS, c.nowMS)
	}
	if c.plausible(calls.OpenedUnixMs) {
		openedMS := min(calls.OpenedUnixMs+c.offsetMS, c.nowMS)
		endedEarlier := span.ToMS < c.covered.FromMS // no report has had room for them
		if openedMS > span.FromMS || endedEarlier {
			span.FromMS = openedMS
		}
		span.ToMS = max(span.ToMS, openedMS)
	}
	span.FromMS = min(span.FromMS, span.ToMS)
	return span
}
