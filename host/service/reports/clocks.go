package reports

import (
	"iter"
	"maps"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// clockToleranceMS is the largest difference between two clocks that is not corrected. It
	// covers the time in transit, and the age of the newest item of a prompt batch.
	clockToleranceMS = 3000
	// itemAgeSpreadMS is how much that age varies between batches.
	itemAgeSpreadMS = 2000

	clockTTL  = time.Hour // without a report
	maxClocks = 200_000
)

// clocks estimates how far the clock of each reporter is from the host's.
//
// A batch's lag is its arrival time minus its send time or, if it has none, minus the time of
// its newest item. That is the clock's offset plus a delay. A single batch cannot show which
// of the two it is, but only an offset persists: the SDK sends one batch at a time, so at most
// two consecutive batches have waited for the same outage.
type clocks struct {
	mu         sync.Mutex
	byReporter map[string]*clock
	swept      time.Time
}

// clock is the estimate for one reporter. Times and lags are in milliseconds.
type clock struct {
	offset   int64 // to add to its timestamps
	sequence uint64
	seen     time.Time
	run      lagRun
}

// lagRun describes the latest consecutive batches whose lag contradicts the offset.
type lagRun struct {
	batches         int
	since           int64
	lowest, highest int64
}

// offset returns what to add to the timestamps of a batch that arrives at wall.
func (cs *clocks) offset(reporter string, b *donav1.StatsBatch, wall time.Time) int64 {
	sent, stated := b.SentUnixMs, b.SentUnixMs > 0
	if !stated {
		sent = newestTimestamp(b)
	}
	now := wall.UnixMilli()
	lag := now - sent

	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.byReporter[reporter]
	if c == nil {
		c = &clock{}
		if stated {
			c.setOffset(lag)
		}
		if !cs.add(reporter, c) {
			return c.offset
		}
	}
	retry := b.Sequence != 0 && b.Sequence == c.sequence
	if b.Sequence-c.sequence > 2 { // the SDK skips one number to mark a gap
		c.run = lagRun{}
	}
	c.sequence, c.seen = b.Sequence, time.Now()
	if sent > 0 {
		c.observe(lag, now, stated, retry)
	}
	return c.offset
}

// add starts to track a reporter, unless it has no ID or there are too many.
func (cs *clocks) add(reporter string, c *clock) bool {
	if time.Since(cs.swept) > time.Minute {
		cs.swept = time.Now()
		maps.DeleteFunc(cs.byReporter, func(_ string, c *clock) bool { return time.Since(c.seen) > clockTTL })
	}
	if reporter == "" || len(cs.byReporter) >= maxClocks {
		return false
	}
	cs.byReporter[reporter] = c
	return true
}

func (c *clock) observe(lag, now int64, stated, retry bool) {
	// No delay is negative, so a smaller lag is the better estimate. Without a send time, the
	// first estimate still needs a run: the batch may be both ahead and old.
	if lag < c.offset && (stated || c.offset != 0) {
		c.setOffset(lag)
	}
	switch {
	case lag >= c.offset-clockToleranceMS && lag <= c.offset+clockToleranceMS:
		c.run = lagRun{}
	case !retry:
		c.extendRun(lag, now, stated)
	}
}

// extendRun changes the offset once the reporter's time has kept pace with the host's for
// enough batches. The timestamps of a queue that is being replayed advance faster.
func (c *clock) extendRun(lag, now int64, stated bool) {
	start := lagRun{batches: 1, since: now, lowest: lag, highest: lag}
	run := &c.run
	if run.batches == 0 || now < run.since {
		*run = start
		return
	}
	run.batches++
	run.lowest, run.highest = min(run.lowest, lag), max(run.highest, lag)
	span := now - run.since
	longEnough := stated || run.batches >= 3 && span >= itemAgeSpreadMS
	switch {
	case !longEnough:
	case run.highest-run.lowest > max(itemAgeSpreadMS, span/2):
		*run = start
	default:
		c.setOffset(run.lowest)
	}
}

func (c *clock) setOffset(lag int64) {
	c.offset, c.run = lag, lagRun{}
	if lag >= -clockToleranceMS && lag <= clockToleranceMS {
		c.offset = 0
	}
}

// timestamps yields the timestamp of each item that has one.
func timestamps(b *donav1.StatsBatch) iter.Seq[*int64] {
	return func(yield func(*int64) bool) {
		for _, calls := range [][]*donav1.CallOutcome{b.Calls, b.Abandoned} {
			for _, c := range calls {
				if c.GetUnixMs() > 0 && !yield(&c.UnixMs) {
					return
				}
			}
		}
		for _, e := range b.Exposures {
			if e.GetUnixMs() > 0 && !yield(&e.UnixMs) {
				return
			}
		}
		for _, e := range b.Audits {
			if e.GetUnixMs() > 0 && !yield(&e.UnixMs) {
				return
			}
		}
	}
}

// newestTimestamp returns 0 if no item has a timestamp.
func newestTimestamp(b *donav1.StatsBatch) (newest int64) {
	for ms := range timestamps(b) {
		newest = max(newest, *ms)
	}
	return newest
}

// inHostTime returns the batch with timestamps by the host's clock. It does not modify b,
// whose digest identifies a retry.
func (r *Ingester) inHostTime(by Reporter, b *donav1.StatsBatch, wall time.Time) *donav1.StatsBatch {
	offset := r.clocks.offset(by.Name(b.ReporterId), b, wall)
	if offset == 0 {
		return b
	}
	b = proto.CloneOf(b)
	for ms := range timestamps(b) {
		*ms += offset
	}
	shift := func(times ...*int64) {
		for _, ms := range times {
			if *ms > 0 {
				*ms += offset
			}
		}
	}
	for _, open := range b.Open {
		shift(&open.OpenedUnixMs, &open.ClosedUnixMs)
	}
	if a := b.Account; a != nil {
		shift(&a.StartedUnixMs, &a.ThroughUnixMs, &a.PreviousThroughUnixMs, &a.StoppedBeforeUnixMs)
	}
	return b
}
