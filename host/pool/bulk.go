package pool

import (
	"sync"
	"time"
)

const (
	bulkSize  = 4 * listAtOnce         // a longer list is a bulk import
	bulkPause = 500 * time.Millisecond // a longer gap between lists ends a bulk import
	maxBulk   = 15 * time.Second       // the longest that first checks wait for one
)

// bulkImport tracks a series of long lists that this host is storing. The first
// checks of new proxies wait for its end: they would slow it down, and each batch would make the
// broker list the whole upstream again.
type bulkImport struct {
	mu           sync.Mutex
	lists        int       // being stored now
	began, ended time.Time // the start of the series, and the end of its latest list
}

// begin records a list until the returned function is called.
func (b *bulkImport) begin() (end func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.running() {
		b.began = time.Now()
	}
	b.lists++
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.lists, b.ended = b.lists-1, time.Now()
	}
}

func (b *bulkImport) running() bool { return b.lists > 0 || time.Since(b.ended) < bulkPause }

// importing reports whether the broker should postpone creating tasks.
func (b *bulkImport) importing() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.running() && time.Since(b.began) < maxBulk
}

// Importing reports whether a bulk import is postponing first checks.
func (p *Pool) Importing() bool { return p.bulk.importing() }
