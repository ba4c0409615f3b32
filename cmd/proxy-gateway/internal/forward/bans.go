package forward

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/pace"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

const (
	controlHost = "dodona.invalid" // requests for it are addressed to the gateway
	banUsage    = "send POST http://" + controlHost + "/ban?url=URL&proxy=ID, where URL is the http:// or https:// address of the site; a sticky session may omit the proxy; after a 429, add status=429&retry_after=HEADER"

	defaultClientBan = 10 * time.Minute
	unknownLatency   = 50 * time.Millisecond // spaces the tunnels after a reported pause
	banBurst         = 20                    // reports; then one a second
	pauseBurst       = 1000                  // reports of a 429, which recur at every exit and site
	pauseRate        = 100                   // of those, per second
	maxBanLists      = 4096
	maxSiteReports   = 1 << 16 // in all lists
)

// The values of Options.BanScope.
const (
	ScopeRouting = "routing"
	ScopeSite    = "site"
)

// replacementTTL is how long a client may report the proxy that a replay has replaced.
var replacementTTL = &controlplanev1.Stickiness{Ttl: durationpb.New(time.Minute)}

// clientBans holds the proxies that clients have reported, for each client and routing.
type clientBans struct {
	count   atomic.Int64 // of lists
	evicted atomic.Int64
	mu      sync.RWMutex
	lists   map[sessionKey]*banList
	size    int // bans in all lists

	// replacements maps the proxy ID that a client was given, as the session, to the proxy that
	// carried its tunnel after a replay.
	replacements sticky
}

// clientBan is a reported proxy. Without a site, it applies to the whole routing.
type clientBan struct{ proxyID, site string }

type banList struct {
	until   map[clientBan]time.Time // replaced, never modified
	expires time.Time               // the latest of them
	limit   *rate.Limiter
	pauses  *rate.Limiter // for reports of a 429
}

// clientKey identifies the client in a routing, across its sessions.
func (c *client) clientKey(routing *worker.Routing) sessionKey {
	return sessionKey{routing: routing.Name, client: c.identity()}
}

// banSite returns the site that a ban by this target applies to, or "" for all.
func (s *Server) banSite(to target.Target) string {
	if s.BanScope == ScopeSite {
		return to.Host()
	}
	return ""
}

// hasReported reports whether one of the client's own reports applies to the request.
func (c *client) hasReported(proxyID string) bool {
	if len(c.banned) == 0 {
		return false
	}
	until, ok := c.banned[clientBan{proxyID, c.s.banSite(c.q.Target)}]
	return ok && time.Now().Before(until)
}

// isBanned also considers the bans of the request's site.
func (c *client) isBanned(proxyID string) bool {
	_, found := slices.BinarySearch(c.siteBans, proxyID)
	return found || c.hasReported(proxyID)
}

func (b *clientBans) of(key sessionKey) map[clientBan]time.Time {
	if b.count.Load() == 0 {
		return nil
	}
	b.mu.RLock()
	defer b.mu.RUnlock()
	if l := b.lists[key]; l != nil {
		return l.until
	}
	return nil
}

// list returns the client's list, which it keeps at least until its rate limits have recovered, or
// nil if there are too many. The caller holds mu.
func (b *clientBans) list(key sessionKey) *banList {
	l := b.lists[key]
	if l == nil && len(b.lists) == maxBanLists {
		return nil
	}
	if l == nil {
		l = &banList{until: map[clientBan]time.Time{}, limit: rate.NewLimiter(1, banBurst), pauses: rate.NewLimiter(pauseRate, pauseBurst)}
		b.lists[key] = l
		b.count.Add(1)
	}
	l.keepFor(banBurst * time.Second)
	return l
}

func (l *banList) keepFor(duration time.Duration) {
	if at := time.Now().Add(duration); at.After(l.expires) {
		l.expires = at
	}
}

// allowPause reports whether the client is within its rate limit for reports of a 429.
func (b *clientBans) allowPause(key sessionKey) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	l := b.list(key)
	return l != nil && l.pauses.Allow()
}

// add bans proxies, unless the client has reached its rate limit.
func (b *clientBans) add(key sessionKey, site string, proxyIDs []string, duration time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	l, now := b.list(key), time.Now()
	if l == nil || !l.limit.Allow() {
		return false
	}
	l.until = maps.Clone(l.until)
	l.keepFor(duration)
	b.size -= len(l.until)
	maps.DeleteFunc(l.until, func(_ clientBan, until time.Time) bool { return until.Before(now) })
	for _, id := range proxyIDs {
		l.until[clientBan{id, site}] = now.Add(duration)
	}
	b.size += len(l.until)
	if site != "" && b.size > maxSiteReports {
		b.evict()
	}
	return true
}

// evict removes the eighth of the longest list that expires first.
func (b *clientBans) evict() {
	longest := &banList{}
	for _, l := range b.lists {
		if len(l.until) > len(longest.until) {
			longest = l
		}
	}
	old := longest.until
	bans := slices.SortedFunc(maps.Keys(old), func(a, b clientBan) int { return old[a].Compare(old[b]) })
	n := len(bans) / 8
	longest.until = make(map[clientBan]time.Time, len(bans)-n)
	for _, ban := range bans[n:] {
		longest.until[ban] = old[ban]
	}
	b.size -= n
	b.evicted.Add(int64(n))
}

// prune forgets the clients whose bans have expired.
func (b *clientBans) prune() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for key, l := range b.lists {
		if time.Now().After(l.expires) {
			b.size -= len(l.until)
			delete(b.lists, key)
		}
	}
	b.count.Store(int64(len(b.lists)))
}

func (b *clientBans) replaced(key sessionKey, announced, actual string) {
	key.session = announced
	b.replacements.mu.Lock()
	defer b.replacements.mu.Unlock()
	b.replacements.add(key, actual, replacementTTL)
}

// meant returns the proxies that a client may mean by an ID that it was given.
func (b *clientBans) meant(key sessionKey, announced string) []string {
	key.session = announced
	b.replacements.mu.Lock()
	defer b.replacements.mu.Unlock()
	if actual := b.replacements.find(key, replacementTTL); actual != nil {
		return []string{announced, actual.proxyID}
	}
	return []string{announced}
}

// reportBan serves a request for controlHost.
func (c *client) reportBan() *refusal {
	reject := func(status int, why string) *refusal {
		return &refusal{status: status, token: "http_request_error", why: why}
	}
	u, err := url.ParseRequestURI(string(c.q.Path))
	if err != nil || u.Path != "/ban" || c.q.Method != http.MethodPost {
		return reject(http.StatusBadRequest, banUsage)
	}
	q := worker.Request{Method: http.MethodConnect, Client: c.name, ClientIP: c.ip}
	switch site, err := url.Parse(u.Query().Get("url")); {
	case err != nil:
	case site.Scheme == "https":
		q.Target, _ = target.Parse(site.Host, 443)
	case site.Scheme == "http":
		q.Target, _ = target.Parse(site.Host, 80)
		q.Method = http.MethodGet
	}
	if q.Target.Port == 0 {
		return reject(http.StatusBadRequest, banUsage)
	}
	status := u.Query().Get("status")
	if code, err := strconv.Atoi(cmp.Or(status, "403")); err != nil || http.StatusText(code) == "" {
		return reject(http.StatusBadRequest, "status must be an HTTP status, such as 403 or 429")
	}
	routing, no := c.route(&q)
	if no != nil {
		return no
	}
	key, id := c.clientKey(routing), u.Query().Get("proxy")
	ids := c.s.bans.meant(key, id)
	c.withBinding(routing, func(b *binding, _ bool) {
		if b != nil && id == "" {
			ids[0] = b.proxyID
		}
	})
	duration, site := cmp.Or(routing.BanDuration, defaultClientBan), strings.Clone(c.s.banSite(q.Target))
	switch {
	case ids[0] == "":
		return reject(http.StatusBadRequest, "this login has no sticky proxy: "+banUsage)
	case !slices.Contains(c.s.Routes.Proxies(routing), ids[len(ids)-1]):
		return reject(http.StatusNotFound, "the proxy is not in the routing for this URL")
	case status == "429":
		return c.reportPause(key, strings.Clone(q.Target.Host()), ids, u.Query().Get("retry_after"))
	case !c.s.bans.add(key, site, ids, duration):
		return reject(http.StatusTooManyRequests, "too many ban reports")
	}
	c.withBinding(routing, func(b *binding, _ bool) {
		if b != nil && slices.Contains(ids, b.proxyID) {
			c.unbind(routing)
		}
	})
	c.proxyID = ids[len(ids)-1]
	c.reportClientBan(strings.Clone(q.Target.Host()), ids, duration, c.s.BanScope == ScopeSite)
	c.s.Log.Info("client reported a ban", "client", key.client, "routing", routing.Name, "proxy", c.proxyID, "duration", duration,
		"site", q.Target.Host(), "address", c.s.Address(c.proxyID), "scope", c.s.BanScope)
	why := fmt.Sprintf("this client avoids proxy %s in routing %s for %v", c.proxyID, routing.Name, duration)
	if site != "" {
		why += ", only for " + site
	}
	return &refusal{status: http.StatusOK, why: why}
}

// reportPause pauses proxies for the client that has got a 429 through them.
func (c *client) reportPause(key sessionKey, site string, proxyIDs []string, retryAfter string) *refusal {
	if !c.s.bans.allowPause(key) {
		return &refusal{status: http.StatusTooManyRequests, token: "http_request_error", why: "too many ban reports"}
	}
	var pause time.Duration
	for _, c.proxyID = range proxyIDs {
		pause = c.s.pauses.Pause(pace.Pause{
			Site: site, ProxyID: c.proxyID, Who: c.clientHash(), For: pace.RetryAfter(retryAfter, "", time.Now()), Latency: unknownLatency,
		})
	}
	c.reportClientBan(site, proxyIDs, pause, true)
	c.s.Log.Info("client reported a 429", "client", key.client, "routing", key.routing, "proxy", c.proxyID, "duration", pause,
		"site", site, "address", c.s.Address(c.proxyID))
	return &refusal{status: http.StatusOK, why: fmt.Sprintf("this client sends nothing to %s through proxy %s for %v", site, c.proxyID, pause.Round(time.Second))}
}

// reportClientBan passes a client's report on to the hosts.
func (c *client) reportClientBan(site string, proxyIDs []string, duration time.Duration, oneSite bool) {
	if !c.s.MarkRequests {
		return
	}
	o := c.withoutAttempt()
	o.Verdict, o.EjectedFor, o.TargetHost, o.ClientBan = controlplanev1.Outcome_VERDICT_BANNED, duration, site, true
	o.SiteBan = oneSite
	for _, o.ProxyID = range proxyIDs {
		c.report(&o)
	}
}
