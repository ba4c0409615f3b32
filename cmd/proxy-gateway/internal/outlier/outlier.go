// Package outlier finds bad proxies from the request results that package forward reports, and
// keeps them out of one gateway's rotation until a trial request succeeds. While many fail, it
// steers requests to the proxies that are known to work.
//
// Most failures could be the proxy's or the target's. They count only when another proxy reaches
// the same target, and then suspend the proxy for that site; pairs.go says when it is ejected
// from all. The package changes no state in the control plane: it adds its verdicts to the
// outcomes that the gateway reports.
package outlier

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/sdk/worker"
)

// trialSpacing is the number of requests per failed trial, so that a long list of dead
// proxies cannot turn every request into one.
const trialSpacing = 10

// Config sets when and for how long proxies are ejected. Zero selects the default.
type Config struct {
	Failures    int           // consecutive failures that eject a proxy: 3, or 1 if it is unproven and many fail
	Duration    time.Duration // of the first ejection; doubles each time: 10 s
	MaxDuration time.Duration // 5 min, or Duration if that is longer
	MaxPercent  float64       // of a routing's proxies: 100; negative disables ejection

	BanBySite bool // a ban applies to the target's host name, not to the whole routing

	Now func() time.Time // nil = time.Now
}

// SetDefaults fills in what is not set, except Failures, whose default depends on the proxy.
func (c *Config) SetDefaults() {
	c.Duration = cmp.Or(c.Duration, 10*time.Second)
	c.MaxDuration = cmp.Or(c.MaxDuration, max(5*time.Minute, c.Duration))
	c.MaxPercent = cmp.Or(c.MaxPercent, 100)
	if c.Now == nil {
		c.Now = time.Now
	}
}

// Detector tracks the proxies of one gateway. It is safe for concurrent use.
type Detector struct {
	config  Config
	members func(*worker.Routing) []string

	tracking atomic.Bool  // a table is not empty, or the last request had a failure
	out      atomic.Int64 // ejections and bans in force
	siteBans atomic.Int64 // those of them that apply to one site
	evicted  atomic.Int64
	marks    sync.Map // proxy ID → *standing

	mu          sync.Mutex
	records     map[key]*record
	sites       map[siteKey]*site
	streaks     map[key]*streak
	unconfirmed map[place][]*suspect
	suspects    int // in unconfirmed
	detours     map[place]*Detour
	detourSize  int                  // failed proxies in detours
	rotations   map[string]*rotation // by routing
	successes   uint64
	pruned      time.Time
}

// key identifies a pair of site and proxy or, without a routing, a proxy's overall health. With a
// routing and no site, it is a ban that applies to the whole routing.
type key struct{ proxyID, routing, site string }

type record struct {
	version   uint32    // of the credential
	streak    [2]int    // consecutive failures by Kind
	failedAt  []string  // the latest sites of those failures
	successes uint64    // Detector.successes when the streak began
	updated   time.Time // last failure or restoration
	inTunnel  bool      // the last failure followed a successful handshake

	out     bool
	refused bool // by the site
	kind    Kind // of the traffic that failed
	until   time.Time
	backoff time.Duration // the last one; kept after restoration in case the proxy flaps
	onTrial bool
}

// rotation caches what the records mean for one routing.
type rotation struct {
	routing          *worker.Routing // nil = outdated
	members, ejected int
	avoid            map[string]bool // immutable
	out              []key           // earliest expiry first
	skip             int             // requests until the next trial

	traffic  [2]traffic // by Kind
	impostor time.Time  // when a proxy last replied to TLS with something else
}

// New returns a Detector. members lists the IDs of a routing's proxies.
func New(c Config, members func(*worker.Routing) []string) *Detector {
	c.SetDefaults()
	return &Detector{
		config: c, members: members,
		records: map[key]*record{}, rotations: map[string]*rotation{}, streaks: map[key]*streak{},
		unconfirmed: map[place][]*suspect{}, detours: map[place]*Detour{}, sites: map[siteKey]*site{},
	}
}

// Ejected counts the ejections and bans in force.
func (d *Detector) Ejected() int64 { return d.out.Load() }

// Excluded reports whether sticky sessions should leave a proxy: because it fails, everywhere or
// at this site, or because it is banned for the routing.
func (d *Detector) Excluded(routing *worker.Routing, host, proxyID string) (failing, banned bool) {
	if d.out.Load() == 0 {
		return false, false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	out := func(k key) bool {
		r := d.records[k]
		return r != nil && r.out && !r.onTrial && len(d.rotation(routing).avoid) > 0
	}
	pair := d.records[key{proxyID, routing.Name, host}]
	failsHere := pair != nil && pair.out && !pair.refused
	return failsHere || out(key{proxyID: proxyID}), out(key{proxyID: proxyID, routing: routing.Name})
}

// Trial permits one request through an excluded proxy. The zero value is no permit.
type Trial struct {
	key key
	// Stretch multiplies the trial's time limits, so that a slow proxy can return to a mostly
	// healthy pool. 0 means 1.
	Stretch int
}

// ProxyID is the proxy to try, or empty.
func (t Trial) ProxyID() string { return t.key.proxyID }

// Trial returns a permit if an exclusion has expired. The caller must pass it to Record.
// Retryable requests of the kind that failed, to a site that has not, are preferred; others qualify
// later. Proxies for which skip returns true are left to other requests.
func (d *Detector) Trial(routing *worker.Routing, host string, kind Kind, retryable bool, skip func(proxyID string) bool) Trial {
	if d.out.Load() == 0 {
		return Trial{}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	rot := d.rotation(routing)
	if rot.skip > 0 {
		rot.skip--
		return Trial{}
	}
	if !retryable && rot.traffic[kind].debt > waryDebt {
		return Trial{}
	}
	now := d.config.Now()
	for _, k := range rot.out {
		r := d.records[k]
		if now.Before(r.until) {
			break
		}
		pair := d.records[key{k.proxyID, routing.Name, host}]
		suspended := pair != nil && pair.out
		if suspended && now.Before(pair.until) {
			continue
		}
		doubtful := suspended || slices.Contains(r.failedAt, host) || slices.Contains(routing.Whole().DeniedAt[host], k.proxyID)
		if d.ripe(r, kind, retryable && !doubtful, now) && !skip(k.proxyID) {
			if r.onTrial, rot.skip = true, trialSpacing-1; rot.traffic[kind].debt > waryDebt {
				rot.skip *= 3 // untried proxies are the better prospects
			}
			if rot.traffic[kind].debt > waryDebt || 2*rot.ejected > rot.members {
				return Trial{key: k}
			}
			return Trial{k, int(min(r.backoff/d.config.Duration, 5))}
		}
	}
	return Trial{}
}

// ripe reports whether a request qualifies as the trial of an exclusion.
func (d *Detector) ripe(r *record, kind Kind, preferred bool, now time.Time) bool {
	var wait time.Duration
	switch {
	case preferred && kind == r.kind:
	case r.inTunnel && kind == Plain: // a web server would pass
		wait = d.config.MaxDuration
	default:
		wait = d.config.Duration
	}
	return !r.onTrial && now.Sub(r.until) >= wait
}

// postponeTrials sets the number of requests until the next trial of the same scope as k.
func (d *Detector) postponeTrials(routing *worker.Routing, k key, requests int) {
	if k.site == "" {
		d.entry(routing).skip = requests
	} else if s := d.sites[k.ofSite()]; s != nil {
		s.skip = requests
	}
}

// Retain forgets proxies that left the snapshot or have a new credential.
func (d *Detector) Retain(current func(proxyID string, version uint32) bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for k, r := range d.records {
		if !current(k.proxyID, r.version) {
			d.setOut(k, r, false)
			delete(d.records, k)
		}
	}
	for id, s := range d.marks.Range {
		if !current(id.(string), s.(*standing).version) {
			d.marks.Delete(id)
		}
	}
	d.invalidate()
}

// entry returns a routing's rotation, whose cache may be outdated.
func (d *Detector) entry(routing *worker.Routing) *rotation {
	rot := d.rotations[routing.Name]
	if rot == nil {
		rot = &rotation{}
		d.rotations[routing.Name] = rot
	}
	return rot
}

func (d *Detector) rotation(routing *worker.Routing) *rotation {
	rot := d.entry(routing)
	routing = routing.Whole()
	if rot.routing == routing {
		return rot
	}
	members := d.members(routing)
	rot.routing, rot.members, rot.ejected, rot.avoid, rot.out = routing, len(members), 0, map[string]bool{}, nil
	for _, id := range members {
		for _, k := range [...]key{{proxyID: id}, {proxyID: id, routing: routing.Name}} {
			if r := d.records[k]; r != nil && r.out {
				rot.avoid[id], rot.out = true, append(rot.out, k)
				if k.routing == "" {
					rot.ejected++
				}
				break
			}
		}
	}
	if len(rot.avoid) == len(members) {
		rot.avoid = nil
	}
	slices.SortFunc(rot.out, func(a, b key) int { return d.records[a].until.Compare(d.records[b].until) })
	return rot
}

func (d *Detector) setOut(k key, r *record, out bool) {
	switch {
	case out && !r.out:
		d.out.Add(1)
	case !out && r.out:
		d.out.Add(-1)
	}
	wasOut := r.out
	r.out, r.onTrial, r.streak = out, false, [2]int{}
	switch {
	case k.site == "":
		d.invalidate()
	case out:
		d.indexSiteBan(k)
	case wasOut:
		d.removeSiteBan(k)
	default:
		delete(d.records, k)
	}
}

func (d *Detector) invalidate() {
	for _, rot := range d.rotations {
		rot.routing = nil
	}
}
