package flight

import (
	"math/bits"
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

// Package dona sets these so that adapters in other packages can track calls
// without an exported API.
var (
	// SetOf returns the Set of a *dona.Service.
	SetOf func(service any) *Set
	// Report ends a *dona.Pick with a Result.
	Report func(pick any, r Result)
	// LastResorts returns the usable endpoints that a *dona.Service does not list.
	LastResorts func(service any) []LastResort
)

// LastResort is an endpoint that a pick may return although it is not listed.
type LastResort struct {
	Endpoint decide.Endpoint
	Refused  func() // call it when the endpoint refuses a connection
}

// Refused reports whether a connection error means that nothing listens at the address.
// It uses the text, because the error number differs by platform and gRPC can drop it.
func Refused(err error) bool {
	return err != nil && (strings.Contains(err.Error(), "connection refused") || strings.Contains(err.Error(), "actively refused"))
}

// Set holds the calls in flight to one service. A single timer, which runs only
// while there are calls, enforces their timeouts and reports the open ones.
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
	previewed string // the canary of the running rollout

	boundaries atomic.Pointer[donav1.Boundaries]

	// Denied closes all streams, because the caller has lost its access to the service.
	Denied atomic.Bool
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
	if !s.armed {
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
}

// Update applies a new snapshot: its draining endpoint IDs, its withdrawn variants and the variant
// that previews select.
func (s *Set) Update(draining map[string]bool, withdrawn func(variant string) bool, previewed string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.draining, s.withdrawn = draining, withdrawn
	s.previewed = previewed
	for c := s.head; c != nil && len(draining) > 0; c = c.next {
		if draining[c.Endpoint] {
			c.mu.Lock()
			c.draining = true
			c.mu.Unlock()
		}
	}
}

// SetBoundaries applies the boundaries of a new snapshot. Streams that leave the caller's boundary
// are closed without a grace period, as when an exception ends.
func (s *Set) SetBoundaries(boundaries *donav1.Boundaries) { s.boundaries.Store(boundaries) }

func (s *Set) leavesBoundary(c *Call) bool {
	boundaries := s.boundaries.Load()
	return boundaries.GetCaller() != "" && boundaries.ByRegion[c.Region] != boundaries.Caller
}

type openKey struct {
	variant   string
	streaming bool
	outside   bool
	waitingMs uint64
}

func (s *Set) sweep() {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := now()
	counts := map[openKey]uint32{}
	for c := s.head; c != nil; c = c.next {
		c.mu.Lock()
		if !c.ended && c.aborted == nil && c.Aborter != nil {
			if c.aborted = s.overdue(c, t); c.aborted != nil {
				c.Aborter.Abort(c.aborted)
			}
		}
		switch {
		case c.Preview, c.ended, c.aborted != nil, t-c.began < openAfter:
		case c.established, c.StreamMethod, c.progressing(t):
			counts[openKey{variant: c.Variant, streaming: true, outside: s.leavesBoundary(c)}]++
		case c.waiting() && t-c.changed >= openAfter:
			counts[openKey{variant: c.Variant, waitingMs: roundAge(t - c.changed)}]++
		}
		c.mu.Unlock()
	}
	var open []*donav1.OpenCalls
	for k, n := range counts {
		open = append(open, &donav1.OpenCalls{
			Service: s.Service, Variant: k.variant, Count: n, Streaming: k.streaming, WaitingMs: k.waitingMs, OutsideBoundary: k.outside,
		})
	}
	if len(open) > 0 || s.published {
		s.Publish(s.Service, open)
	}
	s.published = len(open) > 0
	if s.armed = s.head != nil; s.armed {
		time.AfterFunc(sweepEvery, s.sweep)
	}
}

// overdue returns the reason to abort a call, or nil.
func (s *Set) overdue(c *Call, t time.Duration) error {
	isLongUnknown := c.UnknownMethod && t-c.began >= openAfter
	mayBeStream := c.StreamMethod || c.stream(t) || isLongUnknown
	switch {
	case mayBeStream && s.leavesBoundary(c):
		return ErrOutsideBoundary
	case mayBeStream && s.Denied.Load():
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

// roundAge rounds down to whole seconds with four significant bits, so that calls
// of similar age share an entry. It returns milliseconds.
func roundAge(d time.Duration) uint64 {
	seconds := uint64(d / time.Second)
	drop := max(0, bits.Len64(seconds)-4)
	return seconds >> drop << drop * 1000
}
