package mtls

import (
	"sync"
	"time"
)

// afterOutage is how long an outage still counts when it is over. It lets every peer renew its
// certificate, which each attempts at least every few seconds.
const afterOutage = time.Minute

// A ContactRecord is what a process passes to its successor, which may start during an outage.
type ContactRecord struct {
	Last        time.Time `json:"last"`                  // when a host last kept it up to date
	OutageSince time.Time `json:"outage_since,omitzero"` // of the latest outage
	OutageUntil time.Time `json:"outage_until,omitzero"` // zero while that lasts
}

// Contact tracks whether any host keeps a client's watches up to date. A host without its store does
// not, and renews no certificate either. It is safe for concurrent use.
type Contact struct {
	hosts   int
	changed chan struct{}

	mu      sync.Mutex
	record  ContactRecord
	watches int          // that are up to date
	reached bool         // any has been since the process started
	failed  map[int]bool // the hosts that have failed since the last one was
}

// NewContact continues from the record of an earlier process, which may be empty.
func NewContact(hosts int, record ContactRecord) *Contact {
	if record.Last.IsZero() {
		record = ContactRecord{Last: wallNow()}
	}
	return &Contact{hosts: hosts, changed: make(chan struct{}, 1), record: record, failed: map[int]bool{}}
}

// wallNow omits the monotonic clock, which stops during a suspend while certificates expire.
func wallNow() time.Time { return time.Now().Round(0) }

// Opened records that a host has brought a watch up to date.
func (c *Contact) Opened() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inOutage() || !c.reached {
		c.notify()
	}
	if c.inOutage() {
		c.record.OutageUntil = wallNow()
	}
	c.watches++
	c.reached = true
	clear(c.failed)
}

// Closed records the end of such a watch, which may have been broken for some time unnoticed.
func (c *Contact) Closed(unnoticed time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.watches--
	c.record.Last = wallNow().Add(-unnoticed)
}

// Failed records that a host is unreachable or has no store. An outage begins when all have failed.
func (c *Contact) Failed(host int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.watches > 0 || c.inOutage() {
		return
	}
	c.failed[host] = true
	if len(c.failed) < c.hosts {
		return
	}
	c.record.OutageSince = c.beginning()
	c.record.OutageUntil = time.Time{}
	c.notify()
}

// beginning returns when an outage that follows the last contact has begun. If the hosts returned only
// briefly, it is still the previous one, because some peers have not renewed.
func (c *Contact) beginning() time.Time {
	if c.inOutage() || c.record.Last.Sub(c.record.OutageUntil) < afterOutage {
		return c.record.OutageSince
	}
	return c.record.Last
}

func (c *Contact) inOutage() bool {
	return !c.record.OutageSince.IsZero() && c.record.OutageUntil.IsZero()
}

func (c *Contact) notify() {
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

// Changed receives a value after the first contact, and when an outage has begun or ended.
func (c *Contact) Changed() <-chan struct{} { return c.changed }

// Record returns the present state.
func (c *Contact) Record() ContactRecord {
	c.mu.Lock()
	defer c.mu.Unlock()
	record := c.record
	if c.watches > 0 {
		record.Last = wallNow()
	}
	return record
}

// outageSince returns when the outage began that lasts or has just ended.
func (c *Contact) outageSince() (_ time.Time, found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.reached { // it serves from its disk cache before it has tried every host
		return c.beginning(), true
	}
	return c.record.OutageSince, c.inOutage() || wallNow().Sub(c.record.OutageUntil) < afterOutage
}

// isCurrent reports whether the client would know of a revocation. It allows for a move to another host.
func (c *Contact) isCurrent() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.watches > 0 || c.reached && wallNow().Sub(c.record.Last) < afterOutage
}
