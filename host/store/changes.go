package store

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// maxChanges limits the names that a Changes holds between two calls to Take.
const maxChanges = 1 << 17

// Changes collects which records were written, so that a background loop rereads only
// those. This process's writes are collected before their Update returns. Other
// hosts' writes arrive shortly after; a lost notification is repaired by the relist.
type Changes struct {
	name   func(key string) (string, bool)
	notice <-chan struct{}

	mu       sync.Mutex
	attached bool // the store reports keys
	all      bool
	names    map[string]struct{}
}

// changesKey passes a Changes to the engine through any wrapper of the Store.
type changesKey struct{}

// WatchKeys is [Store.Watch] for a caller that needs to know what changed. name maps a
// key below prefix to the name to collect, or returns false to ignore it. It runs on
// the commit path and must be fast.
func WatchKeys(ctx context.Context, st Store, prefix string, name func(key string) (string, bool)) *Changes {
	c := &Changes{name: name, all: true}
	c.notice = st.Watch(context.WithValue(ctx, changesKey{}, c), prefix)
	return c
}

// Take returns the sorted names collected since the last call. If all is true the
// caller must reread everything: on the first call, at each relist, after
// notifications may have been lost, once the watch has ended, and on a nil Changes.
func (c *Changes) Take() (names []string, all bool) {
	if c == nil {
		return nil, true
	}
	c.mu.Lock()
	select {
	case _, open := <-c.notice:
		c.all = c.all || !open || !c.attached
	default:
	}
	taken, all := c.names, c.all
	c.names, c.all = nil, false
	c.mu.Unlock()
	return slices.Sorted(maps.Keys(taken)), all
}

// Invalidate makes the next Take return all. Call it after failing to process names.
func (c *Changes) Invalidate() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.names, c.all = nil, true
}

// attachChanges returns the Changes of a watch's context, or nil.
func attachChanges(ctx context.Context) *Changes {
	c, ok := ctx.Value(changesKey{}).(*Changes)
	if ok {
		c.attached = true // not shared until WatchKeys returns
	}
	return c
}

func (c *Changes) add(key string) {
	name, ok := c.name(key)
	if !ok {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.all || len(c.names) == maxChanges {
		c.names, c.all = nil, true
		return
	}
	keep(&c.names, name, struct{}{})
}
