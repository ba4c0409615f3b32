package fetch

import (
	"sync"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
)

// maxCached limits a fileCache, in bytes.
const maxCached = 24 << 20

// A fileCache keeps the static files that pages share, because each tab starts with an empty cache.
type fileCache struct {
	mu    sync.Mutex
	files map[assetKey]*browser.Response // nil for one that is withheld
	size  int                            // includes the removed files
}

func (c *fileCache) get(key assetKey) (*browser.Response, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, found := c.files[key]
	return r, found
}

// put drops a response's cookies, which belong to one tab.
func (c *fileCache) put(key assetKey, r *browser.Response) {
	size := len(key.url)
	if r != nil {
		r = &browser.Response{Status: r.Status, Header: r.Header.Clone(), Body: r.Body}
		r.Header.Del("Set-Cookie")
		size += len(r.Body)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.size+size > maxCached {
		return
	}
	if c.files == nil {
		c.files = map[assetKey]*browser.Response{}
	}
	c.files[key] = r
	c.size += size
}

func (c *fileCache) remove(key assetKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.files, key)
}

func (c *fileCache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.files, c.size = nil, 0
}
