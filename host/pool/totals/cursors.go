package totals

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/spec/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	cursorsKey = "pool/totals/cursors"
	// Two processes may use one worker ID for a while, such as during a restart.
	cursorsPerWorker = 2
	maxCursors       = cursorsPerWorker * limits.Workers
)

// progress compares batches with the cursors.
type progress struct {
	skip    []int // for each batch, the leading outcomes that were counted before
	resent  bool  // skip is not all zeros
	dropped uint64
}

// source identifies a sequence of outcomes.
type source struct {
	worker  string
	queue   uint64
	session string
}

func sourceOf(b *controlplanev1.OutcomeBatch) source {
	if b.QueueId == 0 {
		return source{worker: b.WorkerId, session: b.SessionId}
	}
	return source{worker: b.WorkerId, queue: b.QueueId}
}

// advanceCursors moves the stored cursors past the batches.
func advanceCursors(tx store.Tx, batches []*controlplanev1.OutcomeBatch) (progress, error) {
	p := progress{skip: make([]int, len(batches))}
	stored := new(statev1.TotalsCursors)
	if err := corruption.LoadOrEmpty(tx, cursorsKey, stored); err != nil {
		return p, err
	}
	cursors := make(map[source]*statev1.TotalsCursor, len(stored.Cursors))
	for _, c := range stored.Cursors {
		cursors[source{c.WorkerId, c.QueueId, c.SessionId}] = c
	}
	for i, b := range batches {
		from := sourceOf(b)
		c := cursors[from]
		if c == nil {
			c = &statev1.TotalsCursor{WorkerId: from.worker, QueueId: from.queue, SessionId: from.session}
			cursors[from] = c
			stored.Cursors = append(stored.Cursors, c)
		}
		c.UsedMs = tx.Now().UnixMilli()
		skip, dropped := advance(c, b)
		p.skip[i] = skip
		p.resent = p.resent || skip > 0
		p.dropped += dropped
	}
	stored.Cursors = mostRecent(stored.Cursors)
	return p, store.Save(tx, cursorsKey, stored)
}

// advance returns how many of a batch's outcomes are before the cursor, and how many outcomes
// were lost since the last batch.
func advance(c *statev1.TotalsCursor, b *controlplanev1.OutcomeBatch) (skip int, dropped uint64) {
	if b.QueueId == 0 {
		if b.Sequence <= c.Next {
			return len(b.Outcomes), 0
		}
		c.Next = b.Sequence
		return 0, 0
	}
	size := uint64(len(b.Outcomes))
	if b.Offset > c.Next {
		dropped = b.Offset - c.Next
	} else {
		skip = int(min(c.Next-b.Offset, size))
	}
	if b.Dropped > c.Dropped {
		dropped += b.Dropped - c.Dropped
	}
	c.Next, c.Dropped = max(c.Next, b.Offset+size), max(c.Dropped, b.Dropped)
	return skip, dropped
}

// mostRecent returns the cursors that fit the limits, least recently used first.
func mostRecent(cursors []*statev1.TotalsCursor) []*statev1.TotalsCursor {
	slices.SortStableFunc(cursors, func(a, b *statev1.TotalsCursor) int { return cmp.Compare(a.UsedMs, b.UsedMs) })
	left := map[string]int{}
	for _, c := range cursors {
		left[c.WorkerId]++
	}
	cursors = slices.DeleteFunc(cursors, func(c *statev1.TotalsCursor) bool {
		left[c.WorkerId]--
		return left[c.WorkerId] >= cursorsPerWorker
	})
	return cursors[max(len(cursors)-maxCursors, 0):]
}
