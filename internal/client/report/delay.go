package report

import (
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxDelay limits what a crash can lose, whatever a host asks for.
const maxDelay = 15 * time.Second

// delay is a busy host's request to hold back routine items; see ReportAck.delay_ms.
type delay struct {
	until    time.Time
	services map[string]bool
}

// covers reports whether an event can be held back.
func (d *delay) covers(e *event) bool {
	if e.denied || !d.services[e.program.Service()] {
		return false
	}
	return e.view != nil || e.success && !e.program.LastResort(e.endpoint)
}

// noteDelay applies a host's acknowledgement to the services of a batch.
func (r *Reporter) noteDelay(b *donav1.StatsBatch, ack *donav1.ReportAck) {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer r.scheduleAccount()
	if !b.AcceptsDelay || ack.GetDelayMs() == 0 {
		r.delay, r.next.prompt = delay{}, true
		return
	}
	if r.delay.services == nil {
		r.delay.services = map[string]bool{}
	}
	left := min(maxDelay, maxDelay+r.cfg.Interval-time.Since(r.taken)) // the next batch has waited during retries
	r.delay.until = time.Now().Add(min(time.Duration(ack.DelayMs)*time.Millisecond, left))
	addServices(r.delay.services, b.Calls)
	addServices(r.delay.services, b.Exposures)
	addServices(r.delay.services, b.Audits)
	addServices(r.delay.services, b.Open)
}

func addServices[T interface{ GetService() string }](set map[string]bool, items []T) {
	for _, item := range items {
		set[item.GetService()] = true
	}
}

// endDelay has the current batch sent within the usual interval.
func (r *Reporter) endDelay() {
	r.mu.Lock()
	r.next.prompt = true
	r.mu.Unlock()
	signal(r.due)
}

// gatherMore waits until the batch is due, and reports whether the reporter is closing.
func (r *Reporter) gatherMore() (closing bool) {
	urgent := func() bool { return r.next.half() || r.urgent }
	if r.await(backoff.Aligned(r.cfg.Interval), urgent) {
		return true
	}
	r.mu.Lock()
	until, prompt := r.delay.until, r.next.prompt
	r.mu.Unlock()
	if prompt || time.Until(until) <= 0 {
		return false
	}
	if r.await(time.Until(until), func() bool { return urgent() || r.next.prompt }) {
		return true
	}
	// A snapshot reaches all callers together. They must not report together from then on.
	return r.await(min(time.Duration(r.cfg.Random()*float64(r.cfg.Interval-slowFoldEvery)), time.Until(until)), urgent)
}

// await waits for d, or until ready returns true, and reports whether the reporter is closing.
// ready is called with r.mu held.
func (r *Reporter) await(d time.Duration, ready func() bool) (closing bool) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	for {
		r.mu.Lock()
		done := ready()
		r.mu.Unlock()
		if done {
			return false
		}
		select {
		case <-timer.C:
			return false
		case <-r.due:
		case <-r.closing:
			return true
		}
	}
}
