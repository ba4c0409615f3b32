// Package pace limits what one gateway sends to a site. A Table pauses a pair of site and proxy
// after a 429, and enforces a routing's rate. Retries limits the repetition of refused requests.
//
// Unlike the exclusions of package outlier, these limits also hold when no other proxy is left.
package pace

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

const (
	// MaxPause limits the time that a site can ask for.
	MaxPause = time.Hour

	// Without Retry-After, a pause doubles while the site rejects the first request after it.
	firstPause   = 5 * time.Second
	longestGuess = 5 * time.Minute

	// Requests that have waited must not all reach the site when a pause ends. So the pair starts
	// with about one request at a time, and allows one more after every rampStep requests.
	rampStep    = 8
	rampLength  = 512 // requests
	rampExpiry  = time.Minute
	shortestGap = 2 * time.Millisecond
	longestGap  = 250 * time.Millisecond

	maxPairs  = 1 << 16
	maxStarts = 1 << 20 // of all rates
)

// Rate allows so many requests in any period. The zero value is no limit.
type Rate struct {
	Requests int
	Period   time.Duration
}

// window adds a margin to the period, because requests take different times to reach the site.
func (r Rate) window() time.Duration { return r.Period + min(r.Period/20, time.Second) }

// Request is what decides which limits apply to a request or tunnel.
type Request struct {
	Site, Routing string
	Rate          Rate
	Credentials   uint64 // a hash; 0 = none
	Client        uint64 // a hash, for the pauses that this client has reported
}

// Delay is how long a request cannot use a proxy. The zero value lets it start.
type Delay struct {
	For    time.Duration
	Paused bool // by the site, rather than by the rate
}

// Table holds the pauses and rates of one gateway. It is safe for concurrent use.
type Table struct {
	now     func() time.Time
	watched atomic.Int64 // sites
	evicted atomic.Int64

	mu     sync.Mutex
	sites  *simplelru.LRU[string, *site]
	pairs  int
	starts int
}

type site struct {
	pauses  map[pauseKey]*pause
	rates   map[rateKey][]time.Time // the latest starts, oldest first
	expires time.Time
}

type pauseKey struct {
	proxyID string
	who     uint64 // credentials or a client; 0 = every request
}

type rateKey struct{ proxyID, routing string }

type pause struct {
	until  time.Time
	length time.Duration
	gap    time.Duration // between the first requests after it
	next   time.Time     // no request starts earlier
	uses   int           // since it ended
}

// NewTable returns an empty Table.
func NewTable(now func() time.Time) *Table {
	t := &Table{now: now}
	t.sites, _ = simplelru.NewLRU(maxPairs, t.forget) // fails only for a size below 1
	return t
}

// Limits reports whether anything may delay the request. If not, it need not call Take.
func (t *Table) Limits(q *Request) bool {
	if q.Rate.Requests > 0 {
		return true
	}
	if t.watched.Load() == 0 {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s, ok := t.sites.Get(q.Site)
	return ok && t.now().Before(s.expires)
}

// Delay returns how long the request must wait for a proxy.
func (t *Table) Delay(q *Request, proxyID string) Delay {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, ok := t.sites.Peek(q.Site)
	if !ok {
		return Delay{}
	}
	return s.delay(q, proxyID, t.now())
}

// Take counts the request against the proxy's limits, unless it returns a delay.
func (t *Table) Take(q *Request, proxyID string) Delay {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, now := t.site(q.Site), t.now()
	if delay := s.delay(q, proxyID, now); delay.For > 0 {
		return delay
	}
	for _, key := range q.pauseKeys(proxyID) {
		if p := s.pauses[key]; p != nil && p.uses < rampLength {
			p.next = now.Add(p.gap / time.Duration(1+p.uses/rampStep))
			p.uses++
		}
	}
	if q.Rate.Requests > 0 {
		t.addStart(s, q, proxyID, now)
	}
	return Delay{}
}

// Connected moves the proxy's latest start to now, because the site has not seen the time that
// it took to connect.
func (t *Table) Connected(q *Request, proxyID string) {
	if q.Rate.Requests == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if s, ok := t.sites.Peek(q.Site); ok {
		if starts := s.rates[rateKey{proxyID, q.Routing}]; len(starts) > 0 {
			starts[len(starts)-1] = t.now()
		}
	}
}

// Pause is a site's request to slow down.
type Pause struct {
	Site, ProxyID string
	Who           uint64        // Request.Credentials or Request.Client; 0 = every request
	For           time.Duration // 0 = the site gave no time
	Latency       time.Duration // of the response
}

// Pause starts or extends a pause, and returns how long it lasts from now.
func (t *Table) Pause(asked Pause) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, now := t.site(asked.Site), t.now()
	key := pauseKey{asked.ProxyID, asked.Who}
	p := s.pauses[key]
	if p == nil {
		p = &pause{}
		s.pauses[key] = p
		t.pairs++
	}
	length := min(asked.For, MaxPause)
	if length == 0 {
		length = p.guess(now)
	}
	if until := now.Add(length); until.After(p.until) {
		*p = pause{until: until, next: until, length: length, gap: min(max(2*asked.Latency, shortestGap), longestGap)}
	}
	s.keepUntil(p.until.Add(rampExpiry))
	t.shrink(s, now)
	return p.until.Sub(now)
}

// guess returns the length of a pause for which the site gave no time.
func (p *pause) guess(now time.Time) time.Duration {
	switch {
	case now.Before(p.until): // the request was sent before the pause began
		return p.until.Sub(now)
	case p.uses <= 1 && now.Sub(p.until) < rampExpiry:
		return min(max(2*p.length, firstPause), longestGuess)
	}
	return firstPause
}

// Evicted counts the sites that lost their pauses and rates because the table was full.
func (t *Table) Evicted() int64 { return t.evicted.Load() }

// Prune forgets the sites whose limits have expired.
func (t *Table) Prune() {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.now()
	for _, name := range t.sites.Keys() {
		if s, _ := t.sites.Peek(name); now.After(s.expires) {
			t.sites.Remove(name)
		}
	}
}

func (q *Request) pauseKeys(proxyID string) []pauseKey {
	keys := []pauseKey{{proxyID, 0}, {proxyID, q.Client}, {proxyID, q.Credentials}}
	if q.Credentials == 0 {
		return keys[:2]
	}
	return keys
}

func (s *site) delay(q *Request, proxyID string, now time.Time) (longest Delay) {
	for _, key := range q.pauseKeys(proxyID) {
		if p := s.pauses[key]; p != nil && p.next.Sub(now) > longest.For {
			longest = Delay{For: p.next.Sub(now), Paused: true}
		}
	}
	starts := s.rates[rateKey{proxyID, q.Routing}]
	if q.Rate.Requests > 0 && len(starts) >= q.Rate.Requests {
		if left := starts[len(starts)-q.Rate.Requests].Add(q.Rate.window()).Sub(now); left > longest.For {
			longest = Delay{For: left}
		}
	}
	return longest
}

func (s *site) keepUntil(at time.Time) {
	if at.After(s.expires) {
		s.expires = at
	}
}

func (t *Table) addStart(s *site, q *Request, proxyID string, now time.Time) {
	key := rateKey{proxyID, q.Routing}
	starts, known := s.rates[key]
	if !known {
		t.pairs++
	}
	expired, _ := slices.BinarySearchFunc(starts, now.Add(-q.Rate.window()), time.Time.Compare)
	s.rates[key] = append(starts[expired:], now)
	t.starts += 1 - expired
	s.keepUntil(now.Add(q.Rate.window() + rampExpiry))
	t.shrink(s, now)
}

func (t *Table) site(name string) *site {
	s, ok := t.sites.Get(name)
	if !ok {
		s = &site{pauses: map[pauseKey]*pause{}, rates: map[rateKey][]time.Time{}}
		t.sites.Add(name, s)
		t.watched.Add(1)
	}
	return s
}

// shrink makes the table fit its limits after s has grown. A site that has most of the pairs,
// such as one that sees new cookies in each request, loses its own.
func (t *Table) shrink(s *site, now time.Time) {
	if len(s.pauses) > maxPairs/2 {
		t.thin(s, now)
	}
	for t.pairs > maxPairs || t.starts > maxStarts {
		if _, oldest, _ := t.sites.RemoveOldest(); now.Before(oldest.expires) {
			t.evicted.Add(1)
		}
	}
}

// thin removes a site's pauses that have ended, and others at random until half are left. It
// keeps those that apply to every request.
func (t *Table) thin(s *site, now time.Time) {
	for key, p := range s.pauses {
		surplus := key.who != 0 && len(s.pauses) > maxPairs/4
		if surplus || now.After(p.until) {
			delete(s.pauses, key)
			t.pairs--
		}
	}
}

func (t *Table) forget(_ string, s *site) {
	t.pairs -= len(s.pauses) + len(s.rates)
	for _, starts := range s.rates {
		t.starts -= len(starts)
	}
	t.watched.Add(-1)
}
