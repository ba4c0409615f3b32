package visits

import (
	"hash/maphash"
	"math/bits"
	"sync"
)

// maxRecentFailures is how many of its last eight requests may fail for a page that works.
const maxRecentFailures = 2

// A Use is a page of a variant, as one client or all of them have experienced it.
type Use struct {
	Variant, Route string
	Query          uint32
	Client         uint32 // 0 = all
}

// History keeps the latest results of each Use. It is safe for concurrent use, and its zero value is empty.
type History struct {
	mu                sync.Mutex
	current, previous map[uint64]uint8 // a bit for each failure, with the latest request in the lowest
}

func (h *History) get(key uint64) (failures uint8, found bool) {
	if failures, found = h.current[key]; !found {
		failures, found = h.previous[key]
	}
	return failures, found
}

// Add records a result. A failure creates no entry, so a scanner displaces nothing.
func (h *History) Add(use Use, success bool) {
	key := maphash.Comparable(seed, use)
	h.mu.Lock()
	defer h.mu.Unlock()
	failures, found := h.get(key)
	if !found && !success {
		return
	}
	failures <<= 1
	if !success {
		failures |= 1
	}
	if h.current == nil || len(h.current) == generationSize {
		h.current, h.previous = map[uint64]uint8{}, h.current
	}
	h.current[key] = failures
}

// Works reports whether the latest request succeeded, as most of the earlier ones did.
func (h *History) Works(use Use) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	failures, found := h.get(maphash.Comparable(seed, use))
	return found && failures&1 == 0 && bits.OnesCount8(failures) <= maxRecentFailures
}
