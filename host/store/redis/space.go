package redis

import (
	"fmt"
	"strconv"

	"github.com/dodona-project/dodona/host/store"
)

const remedy = "Redis is out of memory: raise its maxmemory or lower audit.max_bytes"

// usageOf reads INFO memory the way that the server compares it with maxmemory.
func usageOf(info string) store.Usage {
	field := func(name string) int64 {
		n, _ := strconv.ParseInt(infoField(info, name), 10, 64) // 0 if a managed service hides it
		return n
	}
	u := store.Usage{Used: max(0, field("used_memory")-field("mem_not_counted_for_evict")), Capacity: field("maxmemory")}
	switch {
	case u.Capacity == 0:
	case u.Used >= u.Capacity:
		u.Space = store.SpaceFull
	case u.Used >= u.Capacity/5*4:
		u.Space = store.SpaceLow
	}
	return u
}

// CheckSpace implements store.Bounded. The reserve lies above maxmemory, where other
// clients of the server cannot use it up. Beyond it only Critical updates pass,
// because trimming is the way back.
func (b *backend) CheckSpace(d store.Durability, p store.Priority) error {
	b.mu.Lock()
	u := b.usage
	b.mu.Unlock()
	if u.Space == store.SpaceFull && p != store.Critical && u.Used > u.Capacity+max(u.Capacity/10, 4<<20) {
		return fmt.Errorf("%w: %s", store.ErrFull, remedy)
	}
	return u.Admit(d, p, remedy)
}
