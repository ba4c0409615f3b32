package healthcheck

import (
	"maps"
	"sync"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// An explicit concurrency skips the window that protects a vendor which queues connections, so
// checks of working proxies can time out in its queue. Such a timeout does not count. It makes
// the window apply to that vendor, and the check is repeated.

const (
	// backlogTime is how long a vendor may need for the checks that gave up in its queue.
	backlogTime = time.Minute
	// queueingKept is how long the window applies after a timeout that did not count.
	queueingKept = time.Hour
)

// queued reports whether a leased task's result is a timeout that does not count.
func (b *Broker) queued(t *statev1.Check, r Report, now int64) bool {
	if !t.Capped || !r.outcome().TimedOut() {
		return false
	}
	return b.queues.explainsTimeout(vendorOf(capOf{t.Plane, t.Cap}, t), t.IssuedMs, now)
}

// vendorQueues holds this host's record of the vendors whose window it has exceeded. Times
// are by the store's clock.
type vendorQueues struct {
	mu         sync.Mutex
	exceededMs map[vendorKey]int64
	timedOutMs map[vendorKey]int64
}

// exceed reports whether a check may start beyond a vendor's window, and records that it does.
func (q *vendorQueues) exceed(key vendorKey, now int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if ms, ok := q.timedOutMs[key]; ok && now < ms+queueingKept.Milliseconds() {
		return false
	}
	if q.exceededMs == nil {
		q.exceededMs, q.timedOutMs = map[vendorKey]int64{}, map[vendorKey]int64{}
	}
	q.exceededMs[key] = now
	return true
}

// explainsTimeout reports whether a check that timed out may have waited behind checks beyond
// the window. If so, the window applies from now on.
func (q *vendorQueues) explainsTimeout(key vendorKey, issuedMs, now int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	ms, ok := q.exceededMs[key]
	if !ok || issuedMs > ms+backlogTime.Milliseconds() {
		return false
	}
	q.timedOutMs[key] = now
	return true
}

// prune forgets the records that no longer have an effect.
func (q *vendorQueues) prune(now int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	expired := func(_ vendorKey, ms int64) bool { return ms < now-queueingKept.Milliseconds() }
	maps.DeleteFunc(q.exceededMs, expired)
	maps.DeleteFunc(q.timedOutMs, expired)
}
