package inflight

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

const (
	openAfter  = time.Second            // age at which a call is reported as open
	sweepEvery = 100 * time.Millisecond // resolution of timeouts and grace periods
)

// LastResort is an endpoint that a pick may return although it is not listed.
type LastResort struct {
	Endpoint decide.Endpoint
	Failed   func(error) // call it when an attempt to connect fails
}

// Refused reports whether a connection error means that nothing listens at the address.
// It uses the text, because the error number differs by platform and gRPC can drop it.
func Refused(err error) bool {
	return err != nil && (strings.Contains(err.Error(), "connection refused") || strings.Contains(err.Error(), "actively refused"))
}

// Set holds the calls in flight to one service. A single timer enforces their timeouts and reports
// the open ones. It stops while all are settled streams, until a call or the rules change.
type Set struct {
	Service string
	Grace   time.Duration // before streams on a withdrawn variant are closed; 0 = never
	Publish func(service string, open []*donav1.OpenCalls)
	Routes  Routes

	// Unroutable reports a request that failed in the caller, before it reached an endpoint.
	Unroutable func(service string)

	Protocols Protocols
	Returns   Returns

	mu        sync.Mutex
	head      *Call
	armed     bool
	published bool
	draining  map[string]bool
	withdrawn func(variant string) bool
	denied    bool
	previewed string // the canary of the running rollout

	rules atomic.Pointer[Rules]

	// Starting means that an attempt to get the first snapshot has failed, but the disk cache may still apply.
	Starting atomic.Bool
	// Restricted means that a residency policy or a boundary applies to every call.
	Restricted atomic.Bool
}

// Begin starts tracking a call, which is waiting for its endpoint.
func (s *Set) Begin(c *Call) {
	c.set, c.blocked, c.began = s, true, now()
	c.changed = c.began
	s.mu.Lock()
	defer s.mu.Unlock()
	c.draining = s.draining[c.Endpoint]
	if c.next = s.head; c.next != nil {
		c.next.prev = c
	}
	s.head = c
	s.arm()
}

// arm schedules a sweep if there is anything to inspect or to retract. The caller holds s.mu.
func (s *Set) arm() {
	if !s.armed && (s.head != nil || s.published) {
		s.armed = true
		time.AfterFunc(sweepEvery, s.sweep)
	}
}

func (s *Set) remove(c *Call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.prev != nil {
		c.prev.next = c.next
	} else {
		s.head = c.next
	}
	if c.next != nil {
		c.next.prev = c.prev
	}
	c.prev, c.next = nil, nil
	s.arm()
}

// SetDenied closes all streams while the caller has no access to the service.
func (s *Set) SetDenied(denied bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.denied = denied
	s.arm()
}

// Update applies a new snapshot: its draining endpoint IDs, its withdrawn variants and the variant
// that previews select.
func (s *Set) Update(draining map[string]bool, withdrawn func(variant string) bool, previewed string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.draining, s.withdrawn = draining, withdrawn
	s.previewed = previewed
	s.arm()
	for c := s.head; c != nil && len(draining) > 0; c = c.next {
		if draining[c.Endpoint] {
			c.mu.Lock()
			c.draining = true
			c.mu.Unlock()
		}
	}
}

// AbortAll interrupts every call that can be interrupted. It returns how many of those have not ended yet.
func (s *Set) AbortAll() (aborted int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := s.head; c != nil; c = c.next {
		c.mu.Lock()
		if c.abortable() {
			c.aborted = ErrClientClosed
			c.Aborter.Abort(c.aborted)
		}
		if !c.ended && c.aborted != nil {
			aborted++
		}
		c.mu.Unlock()
	}
	return aborted
}

func (s *Set) sweep() {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := now()
	open, settled := openCalls{}, true
	for c := s.head; c != nil; c = c.next {
		c.mu.Lock()
		if c.abortable() {
			if c.aborted = s.overdue(c, t); c.aborted != nil {
				c.Aborter.Abort(c.aborted)
			}
		}
		s.addOpen(open, c, t)
		settled = settled && c.settled(t)
		c.mu.Unlock()
	}
	if len(open) > 0 || s.published {
		s.Publish(s.Service, slices.Collect(maps.Values(open)))
	}
	s.published = len(open) > 0
	s.armed = false
	if !settled {
		s.arm()
	}
}

// settled reports whether c is an open stream for which the passing of time changes nothing.
func (c *Call) settled(t time.Duration) bool {
	isUntimedStream := c.established || c.StreamMethod && c.Timeout <= 0
	return isUntimedStream && t-c.began >= openAfter && c.withdrawn.IsZero()
}

// overdue returns the reason to abort a call, or nil.
func (s *Set) overdue(c *Call, t time.Duration) error {
	isLongUnknown := c.UnknownMethod && t-c.began >= openAfter
	mayBeStream := c.StreamMethod || c.stream(t) || isLongUnknown
	switch {
	case mayBeStream && s.leavesBoundary(c):
		return ErrOutsideBoundary
	case mayBeStream && s.denied:
		return ErrDenied
	}
	exempt := s.Grace <= 0 || c.Preview && c.Variant == s.previewed
	switch {
	case exempt || s.withdrawn == nil || !s.withdrawn(c.Variant):
		c.withdrawn = time.Time{}
	case c.withdrawn.IsZero():
		c.withdrawn = time.Now()
	case time.Since(c.withdrawn) >= s.Grace && mayBeStream:
		return ErrWithdrawn
	}
	switch {
	case c.Timeout <= 0, c.established, t-c.changed < c.Timeout:
	case c.waiting():
		return ErrTimeout
	case c.uploading && !c.Duplex && !c.NoUploadTimeout:
		return ErrUploadStalled
	}
	return nil
}
