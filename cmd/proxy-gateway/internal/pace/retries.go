package pace

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

const (
	// pageMemory is how long the result of a refused page's retry decides about further ones.
	pageMemory = time.Minute
	// refusalsInRow stops the retries at a site that seems to refuse every proxy, until one works.
	refusalsInRow = 16

	maxPages    = 8192
	maxRefusers = 64   // of one site
	siteSlots   = 1024 // sites that share one only lose their history
)

// Page identifies a request by hashes.
type Page struct {
	Site    uint64
	URL     uint64 // with the method
	Request uint64 // the URL, credentials and body
}

// Retries decides whether a refused request is repeated through another proxy. Only that shows
// whether the site refuses the proxy or the page, but it adds load where the site wants less.
// It is safe for concurrent use.
type Retries struct {
	now   func() time.Time
	sites [siteSlots]history

	latest atomic.Int64 // when an entry of pages last changed, in Unix nanoseconds; 0 = long ago
	mu     sync.Mutex
	pages  *simplelru.LRU[uint64, *retry]
}

// history is the latest results at one site.
type history struct {
	mu       sync.Mutex
	site     uint64
	witness  string   // the proxy of the latest success
	refusers []string // proxies whose latest result was a refusal, oldest first
	refusals int      // since the latest success
}

// retry is the latest retry of one page.
type retry struct {
	request uint64
	at      time.Time
	works   bool          // the refusal depended on the proxy
	pending chan struct{} // closed and removed when the result is known
}

// NewRetries returns an empty Retries.
func NewRetries(now func() time.Time) *Retries {
	r := &Retries{now: now}
	r.pages, _ = simplelru.NewLRU[uint64, *retry](maxPages, nil) // fails only for a size below 1
	return r
}

// history returns the site's slot, locked.
func (r *Retries) history(site uint64) *history {
	h := &r.sites[site%siteSlots]
	h.mu.Lock()
	return h
}

// Succeeded records that a proxy has fetched the page.
func (r *Retries) Succeeded(p Page, proxyID string) {
	h := r.history(p.Site)
	if h.site == p.Site || h.refusals == 0 { // a success does not displace another site's refusals
		h.claim(p.Site)
		h.witness, h.refusals = proxyID, 0
		h.refusers = slices.DeleteFunc(h.refusers, func(id string) bool { return id == proxyID })
	}
	h.mu.Unlock()
	r.withPage(p, func(last *retry) { last.works = last.works || last.request == p.Request })
}

// Refused records that the site has refused a proxy. If that has paused the pair, it is not
// listed among the Refusers.
func (r *Retries) Refused(p Page, proxyID string, paused bool) {
	h := r.history(p.Site)
	defer h.mu.Unlock()
	h.claim(p.Site)
	h.refusals++
	if h.witness == proxyID {
		h.witness = ""
	}
	if paused {
		return
	}
	h.refusers = slices.DeleteFunc(h.refusers, func(id string) bool { return id == proxyID })
	h.refusers = append(h.refusers[max(len(h.refusers)+1-maxRefusers, 0):], proxyID)
}

func (h *history) claim(site uint64) {
	if h.site != site {
		h.site, h.witness, h.refusers, h.refusals = site, "", nil, 0
	}
}

// Witness returns the proxy that has last worked at the site, unless it has been refused since.
func (r *Retries) Witness(p Page) string {
	h := r.history(p.Site)
	defer h.mu.Unlock()
	if h.site != p.Site {
		return ""
	}
	return h.witness
}

// Refusers returns the proxies whose latest result at the site was a refusal, oldest first.
func (r *Retries) Refusers(p Page) []string {
	h := r.history(p.Site)
	defer h.mu.Unlock()
	if h.site != p.Site {
		return nil
	}
	return slices.Clone(h.refusers)
}

// Futile reports whether a retry of the page has just been refused too.
func (r *Retries) Futile(p Page) (futile bool) {
	r.withPage(p, func(last *retry) { futile = last.futile() })
	return futile
}

// Spent reports whether a refusal of the page would not be retried.
func (r *Retries) Spent(p Page) bool { return r.refusesAll(p) || r.Futile(p) }

// Stuck reports whether this very request keeps being refused and will not be retried. Its first
// attempt should then avoid the Refusers.
func (r *Retries) Stuck(p Page) (stuck bool) {
	r.withPage(p, func(last *retry) { stuck = last.futile() && last.request == p.Request })
	return stuck || r.refusesAll(p)
}

func (last *retry) futile() bool { return !last.works && last.pending == nil }

func (r *Retries) refusesAll(p Page) bool {
	h := r.history(p.Site)
	defer h.mu.Unlock()
	return h.site == p.Site && h.refusals > refusalsInRow
}

// Permit is how often a refused request may be retried.
type Permit int

// The values of Permit.
const (
	Never  Permit = iota
	Once          // the caller must call Finish
	Freely        // the page has just worked through another proxy
)

// Claim decides about the retry of a refused request. While another request is retrying the page,
// it waits for that result.
func (r *Retries) Claim(ctx context.Context, p Page) Permit {
	for !r.refusesAll(p) {
		permit, pending := r.tryClaim(p)
		if pending == nil {
			return permit
		}
		select {
		case <-pending:
		case <-ctx.Done():
			return Never
		}
	}
	return Never
}

func (r *Retries) tryClaim(p Page) (Permit, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last, ok := r.pages.Get(p.Site + p.URL)
	switch {
	case !ok || r.now().Sub(last.at) >= pageMemory:
		r.replace(p, &retry{pending: make(chan struct{})})
		return Once, nil
	case last.pending != nil:
		return Never, last.pending
	case last.works:
		return Freely, nil
	}
	return Never, nil
}

// Finish records whether the retries of a refused request got another response.
func (r *Retries) Finish(p Page, works bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.replace(p, &retry{works: works})
}

func (r *Retries) replace(p Page, next *retry) {
	if last, ok := r.pages.Peek(p.Site + p.URL); ok && last.pending != nil {
		close(last.pending)
	}
	next.request, next.at = p.Request, r.now()
	r.pages.Add(p.Site+p.URL, next)
	r.latest.Store(next.at.UnixNano())
}

// withPage calls do under the lock with the page's latest retry, if that is recent.
func (r *Retries) withPage(p Page, do func(last *retry)) {
	latest := r.latest.Load()
	if latest == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	if last, ok := r.pages.Peek(p.Site + p.URL); ok && now.Sub(last.at) < pageMemory {
		do(last)
	}
	if now.Sub(time.Unix(0, latest)) >= pageMemory {
		r.latest.CompareAndSwap(latest, 0)
	}
}
