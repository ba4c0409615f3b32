package inflight

import (
	"math/bits"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Rules is the snapshot that a Set's calls are reported by.
type Rules struct {
	Program    *decide.Program
	Boundaries *donav1.Boundaries
	Stale      bool

	places map[place]bool // of Program; made on first use, and guarded by Set.mu
}

// place is what a host uses to locate an endpoint.
type place struct{ id, address, region string }

// SetRules applies a new snapshot. Streams that leave the caller's boundary are closed without a
// grace period, as when an exception ends.
func (s *Set) SetRules(rules *Rules) {
	s.rules.Store(rules)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.arm()
}

// Audited reports whether the hosts need to know where every call goes. A stale snapshot may lack
// boundaries that exist by now.
func (s *Set) Audited() bool {
	rules := s.rules.Load()
	return rules != nil && (rules.Boundaries != nil || rules.Stale)
}

// Confined reports whether the snapshot has boundaries, and no exception from them.
func (s *Set) Confined() bool {
	boundaries := s.boundaries()
	return boundaries != nil && !boundaries.Exempt
}

func (s *Set) boundaries() *donav1.Boundaries {
	if rules := s.rules.Load(); rules != nil {
		return rules.Boundaries
	}
	return nil
}

func (s *Set) leavesBoundary(c *Call) bool {
	boundaries := s.boundaries()
	return boundaries.GetCaller() != "" && boundaries.ByRegion[c.Region] != boundaries.Caller
}

// versionOf returns the latest snapshot that is known to have a call's endpoint.
func (r *Rules) versionOf(c *Call) uint64 {
	p := r.Program
	if r.places == nil {
		r.places = map[place]bool{}
		for i := range int32(p.Endpoints()) {
			e := p.Endpoint(i)
			r.places[place{e.ID, e.Address, e.Region}] = true
		}
	}
	if r.places[place{c.Endpoint, c.Address, c.Region}] {
		return p.Version()
	}
	return c.Version
}

type openKey struct {
	variant   string
	streaming bool
	outside   bool
	waitingMs uint64
	endpoint  string
	version   uint64
}

// openCalls groups the calls that one sweep finds open.
type openCalls map[openKey]*donav1.OpenCalls

// addOpen adds a call if it is open. The caller holds s.mu and c.mu.
func (s *Set) addOpen(open openCalls, c *Call, t time.Duration) {
	if c.ended || c.aborted != nil || t-c.began < openAfter {
		return
	}
	audited := s.Audited()
	var k openKey
	switch streams := c.established || c.StreamMethod || c.progressing(t); {
	case !c.Preview && streams:
		k = openKey{variant: c.Variant, streaming: true, outside: s.leavesBoundary(c)}
	case !c.Preview && c.waiting() && t-c.changed >= openAfter:
		k = openKey{variant: c.Variant, waitingMs: roundAge(t - c.changed)}
	case audited: // without a variant, it is no evidence for a rollout
		k = openKey{streaming: true, outside: s.leavesBoundary(c)}
	default:
		return
	}
	if audited {
		k.endpoint, k.version = c.Endpoint, s.rules.Load().versionOf(c)
	}
	item := open[k]
	if item == nil {
		item = &donav1.OpenCalls{
			Service: s.Service, Variant: k.variant, Streaming: k.streaming, WaitingMs: k.waitingMs, OutsideBoundary: k.outside,
			EndpointId: k.endpoint, ConfigVersion: k.version,
		}
		open[k] = item
	}
	item.Count++
	if !audited {
		return
	}
	if opened := time.Now().Add(c.began - t).UnixMilli(); item.Count == 1 || opened < item.OpenedUnixMs {
		item.OpenedUnixMs = opened
	}
}

// roundAge rounds down to whole seconds with four significant bits, so that calls
// of similar age share an entry. It returns milliseconds.
func roundAge(d time.Duration) uint64 {
	seconds := uint64(d / time.Second)
	drop := max(0, bits.Len64(seconds)-4)
	return seconds >> drop << drop * 1000
}
