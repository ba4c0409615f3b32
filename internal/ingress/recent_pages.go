package ingress

import (
	"cmp"
	"net/http"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/routing/hash"
)

const (
	maxPageClients = 1024
	pageLoadTime   = 10 * time.Second // in which a browser requests the files of a page
)

// recentPages stands in for the sticky cookie when samples are taken without one. It records which
// variant served each client's pages through this ingress. A client may replace another. With
// StickyBrowsers, it tells the files of a new page from those of one that the cookie does not list.
type recentPages struct {
	mu      sync.Mutex
	clients map[uint32]clientPages // by slot
}

type clientPages struct {
	client  uint32
	variant string
	mixed   bool // another variant has served a page too
	latest  time.Time
}

func (r *recentPages) add(client uint32, variant string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.clients == nil {
		r.clients = map[uint32]clientPages{}
	}
	old := r.clients[client%maxPageClients]
	mixed := old.client == client && (old.mixed || old.variant != variant)
	r.clients[client%maxPageClients] = clientPages{client, variant, mixed, time.Now()}
}

// onlyFrom reports whether a client has just loaded a page, and had all of its pages from one variant.
func (r *recentPages) onlyFrom(client uint32, variant string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	pages := r.clients[client%maxPageClients]
	if pages.client != client || pages.mixed {
		return false
	}
	return pages.variant == variant && time.Since(pages.latest) < pageLoadTime
}

// pageClient identifies an outside client within one rollout. It returns 0 if that is not possible.
func (h *siteHop) pageClient(req *http.Request) uint32 {
	key := cmp.Or(h.site.VisitorKey(), hash.Offset)
	if h.Request.Unit != "" {
		return client.KeyedHash(key, h.Request.Unit)
	}
	return h.NetworkHash(key, req)
}

// notePage records a response that is a page, whether or not it is sampled. Browsers request a
// page's files before its body is complete.
func (h *siteHop) notePage(e *hop.Exchange) {
	if h.visit != nil && !h.visit.browsersOnly {
		return
	}
	if visitor := h.pageClient(e.Req); visitor != 0 {
		h.site.pages.add(visitor, e.Pick.Endpoint.Variant)
	}
}

// ownsMiss reports whether a missing file cannot belong to another variant's page.
func (h *siteHop) ownsMiss(e *hop.Exchange) bool {
	variant := e.Pick.Endpoint.Variant
	if h.visit != nil {
		return h.visit.ownsMiss(variant)
	}
	if w, ok := h.Inbound.(ClientResolver); ok && w.Bypassed() {
		return false // the client may have loaded another page since
	}
	// Without a unit, the variant with the larger share gets more requests from its own pages. A
	// file that both variants lack would then count against a large canary more often.
	if h.Request.Unit == "" && e.Pick.Assigned.Share > bucket.Buckets/2 {
		return false
	}
	visitor := h.pageClient(e.Req)
	return visitor != 0 && h.site.pages.onlyFrom(visitor, variant)
}
