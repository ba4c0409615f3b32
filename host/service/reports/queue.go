package reports

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
)

const (
	// groupDelay is how long a busy host collects reports for one commit.
	groupDelay      = 100 * time.Millisecond
	maxGroupReports = 256
	maxGroupItems   = 32_768

	// maxWaitingItems bounds the reports in progress. Those that a running rollout
	// depends on may use twice as much.
	maxWaitingItems = 300_000
)

// queue is the scheduling state of an Ingester.
type queue struct {
	measuring  sync.Map // set of services with a running rollout
	summarized sync.Map // set of services without per-batch entries
	firstSlots sync.Map // by service; see inFirstSlot

	mu            sync.Mutex
	running       bool
	busy          crowd     // all reports are committed in groups, not only delayed ones
	large         crowd     // callers are asked to delay routine reports
	hintsSince    time.Time // of the three maps
	waitingItems  int
	reports       []*report
	buffered      map[string]*Stats
	bufferedItems int

	reportsWaiting, groupFull   chan struct{}
	statsWaiting, statsHalfFull chan struct{}
}

func newQueue() *queue {
	return &queue{
		busy:           crowd{size: 128, window: 2 * time.Second, lasts: 10 * time.Second},
		large:          crowd{size: 32, window: round + 5*time.Second, lasts: 3 * round},
		buffered:       map[string]*Stats{},
		reportsWaiting: make(chan struct{}, 1), groupFull: make(chan struct{}, 1),
		statsWaiting: make(chan struct{}, 1), statsHalfFull: make(chan struct{}, 1),
	}
}

// A crowd is present for some time after enough reporters were seen within a window.
// Counting reporters rather than reports keeps one fast client from being delayed.
type crowd struct {
	size          int
	window, lasts time.Duration

	seen         map[string]bool
	since, until time.Time
}

func (c *crowd) add(reporter string, now time.Time) (present bool) {
	if now.Sub(c.since) > c.window {
		c.since, c.seen = now, map[string]bool{}
	}
	if len(c.seen) < c.size {
		c.seen[reporter] = true
	} else {
		c.until = now.Add(c.lasts)
	}
	return !now.After(c.until)
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func errOverloaded() error {
	return refusal.New(refusal.Exhausted, "too many reports are waiting for the store; retry the same batch")
}

// admit sheds a report, queues it, or leaves it for the caller to commit.
func (q *queue) admit(r *report) (queued bool, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	if now.Sub(q.hintsSince) > time.Hour { // forget deleted services
		q.hintsSince = now
		q.measuring.Clear()
		q.summarized.Clear()
		q.firstSlots.Clear()
	}
	grouped := q.busy.add(r.id, now) || r.delayed
	r.mayDelay = q.large.add(r.id, now)
	scale := 1
	if r.urgent {
		scale = 2
	}
	// Counting the report twice leaves room for smaller ones.
	if q.waitingItems+2*r.size > scale*maxWaitingItems || q.bufferedItems > scale*maxBufferedStats {
		return false, errOverloaded()
	}
	q.waitingItems += r.size
	if !q.running || !grouped {
		return false, nil
	}
	q.reports = append(q.reports, r)
	signal(q.reportsWaiting)
	if len(q.reports) >= maxGroupReports || q.waitingItems >= maxGroupItems {
		signal(q.groupFull)
	}
	return true, nil
}

func (q *queue) finish(group []*report) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, r := range group {
		q.waitingItems -= r.size
		close(r.done)
	}
}

// nextGroup dequeues reports. Urgent ones come first, for up to half of a group.
func (q *queue) nextGroup() (group []*report) {
	q.mu.Lock()
	defer q.mu.Unlock()
	items := 0
	take := func(urgentOnly bool, share int) {
		q.reports = slices.DeleteFunc(q.reports, func(r *report) bool {
			if urgentOnly && !r.urgent || len(group) >= maxGroupReports/share || items >= maxGroupItems/share {
				return false
			}
			group, items = append(group, r), items+r.size
			return true
		})
	}
	take(true, 2)
	take(false, 1)
	if len(q.reports) > 0 {
		signal(q.reportsWaiting)
		signal(q.groupFull)
	}
	return group
}

// Run commits reports in groups while many clients are reporting, until ctx ends.
// Without it, every report is a transaction of its own.
func (r *Ingester) Run(ctx context.Context) error {
	setRunning := func(running bool) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.running = running
	}
	// Writes get one more second at shutdown.
	writes, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, cancel) })

	setRunning(true)
	var flusher sync.WaitGroup
	flusher.Go(func() {
		for awaitBatch(ctx, r.statsWaiting, r.statsHalfFull, statsDelay) {
			r.flushStats(writes, r.takeStats(false))
		}
	})
	for awaitBatch(ctx, r.reportsWaiting, r.groupFull, groupDelay) {
		r.commitGroup(writes, r.nextGroup())
	}
	setRunning(false)
	for group := r.nextGroup(); len(group) > 0; group = r.nextGroup() {
		r.commitGroup(writes, group)
	}
	flusher.Wait()
	r.flushStats(writes, r.takeStats(true))
	return nil
}

// awaitBatch waits for work, then for delay or a full batch. It returns false when ctx ends.
func awaitBatch(ctx context.Context, work, full <-chan struct{}, delay time.Duration) bool {
	select {
	case <-work:
	case <-ctx.Done():
	}
	select {
	case <-time.After(delay):
	case <-full:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// commitGroup keeps best-effort reports apart, because a store that rejects durable
// writes can still accept them.
func (r *Ingester) commitGroup(ctx context.Context, group []*report) {
	for _, d := range []store.Durability{store.Soft, store.Hard} {
		if some := slices.DeleteFunc(slices.Clone(group), func(one *report) bool { return one.durability != d }); len(some) > 0 {
			r.commit(ctx, some, true)
		}
	}
}
