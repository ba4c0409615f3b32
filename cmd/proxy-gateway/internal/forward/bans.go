package forward

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/types/known/durationpb"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

const (
	controlHost = "dodona.invalid" // requests for it are addressed to the gateway
	banUsage    = "send POST http://" + controlHost + "/ban?url=URL&proxy=ID, where URL is the http:// or https:// address of the site; a sticky session may omit the proxy"

	defaultClientBan = 10 * time.Minute
	banBurst         = 20 // reports; then one a second
	maxBanLists      = 4096
)

// replacementTTL is how long a client may report the proxy that a replay has replaced.
var replacementTTL = &controlplanev1.Stickiness{Ttl: durationpb.New(time.Minute)}

// clientBans holds the proxies that clients have reported, for each client and routing.
type clientBans struct {
	count atomic.Int64 // of lists
	mu    sync.RWMutex
	lists map[sessionKey]*banList

	// replacements maps the proxy ID that a client was given, as the session, to the proxy that
	// carried its tunnel after a replay.
	replacements sticky
}

type banList struct {
	until   map[string]time.Time // by proxy ID; replaced, never modified
	expires time.Time            // the latest of them
	limit   *rate.Limiter
}

// clientKey identifies the client in a routing, across its sessions.
func (c *client) clientKey(routing *worker.Routing) sessionKey {
	return sessionKey{routing: routing.Name, client: c.identity()}
}

func (c *client) hasBanned(proxyID string) bool {
	until, ok := c.banned[proxyID]
	return ok && time.Now().Before(until)
}

func (b *clientBans) of(key sessionKey) map[string]time.Time {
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

// add bans proxies, unless the client has reached its rate limit.
func (b *clientBans) add(key sessionKey, proxyIDs []string, duration time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	l, now := b.lists[key], time.Now()
	if l == nil && len(b.lists) < maxBanLists {
		l = &banList{until: map[string]time.Time{}, limit: rate.NewLimiter(1, banBurst)}
		b.lists[key] = l
		b.count.Add(1)
	}
	if l == nil || !l.limit.Allow() {
		return false
	}
	l.until, l.expires = maps.Clone(l.until), now.Add(max(duration, banBurst*time.Second))
	maps.DeleteFunc(l.until, func(_ string, until time.Time) bool { return until.Before(now) })
	for _, id := range proxyIDs {
		l.until[id] = now.Add(duration)
	}
	return true
}

// prune forgets the clients whose bans have expired.
func (b *clientBans) prune() {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.lists, func(_ sessionKey, l *banList) bool { return time.Now().After(l.expires) })
	b.count.Store(int64(len(b.lists)))
}

func (b *clientBans) replaced(key sessionKey, announced, actual string) {
	key.session = announced
	b.replacements.mu.Lock()
	defer b.replacements.mu.Unlock()
	if old := b.replacements.find(key, nil); old != nil {
		b.replacements.remove(old)
	}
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
	duration := cmp.Or(routing.BanDuration, defaultClientBan)
	switch {
	case ids[0] == "":
		return reject(http.StatusBadRequest, "this login has no sticky proxy: "+banUsage)
	case !slices.Contains(c.s.Routes.Proxies(routing), ids[len(ids)-1]):
		return reject(http.StatusNotFound, "the proxy is not in the routing for this URL")
	case !c.s.bans.add(key, ids, duration):
		return reject(http.StatusTooManyRequests, "too many ban reports")
	}
	c.withBinding(routing, func(b *binding, _ bool) {
		if b != nil && slices.Contains(ids, b.proxyID) {
			c.s.sticky.remove(b)
		}
	})
	c.proxyID = ids[len(ids)-1]
	c.reportClientBan(q.Target.Host(), ids, duration)
	c.s.Log.Info("client reported a ban", "client", key.client, "routing", routing.Name, "proxy", c.proxyID, "duration", duration)
	return &refusal{status: http.StatusOK, why: fmt.Sprintf("this client avoids proxy %s in routing %s for %v", c.proxyID, routing.Name, duration)}
}

// reportClientBan passes a client's report on to the hosts.
func (c *client) reportClientBan(site string, proxyIDs []string, duration time.Duration) {
	if !c.s.MarkRequests {
		return
	}
	o := c.withoutAttempt()
	o.Verdict, o.EjectedFor, o.TargetHost, o.ClientBan = controlplanev1.Outcome_VERDICT_BANNED, duration, site, true
	for _, o.ProxyID = range proxyIDs {
		c.report(&o)
	}
}
