package outlier

import (
	"slices"
	"time"

	"github.com/dodona-project/dodona/sdk/worker"
)

// MaxSiteBans limits the bans that apply to one site each. A further one replaces a ban of a site
// that has not been requested for a while.
const MaxSiteBans = 1 << 16

// evictionSample is how many sites are compared to find that one.
const evictionSample = 8

type siteKey struct{ routing, name string }

// site indexes the records of one site's bans.
type site struct {
	banned []string  // sorted proxy IDs; replaced, never modified
	due    time.Time // no trial is due earlier
	skip   int       // requests until the next trial
	used   uint64    // Detector.successes at its last request
}

func (k key) ofSite() siteKey { return siteKey{k.routing, k.site} }

// SiteBans returns the sorted IDs of the proxies that are suspended for a site, by traffic or by
// their check URL, but never all that are usable. The caller must not modify them.
func (d *Detector) SiteBans(routing *worker.Routing, host string) []string {
	banned := routing.Whole().DeniedAt[host]
	if d.siteBans.Load() == 0 && len(banned) == 0 {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if s := d.sites[siteKey{routing.Name, host}]; s != nil {
		s.used = d.successes
		banned = union(banned, s.banned)
	}
	if len(banned) == 0 {
		return nil
	}
	rot := d.rotation(routing)
	usable := rot.members - len(rot.avoid)
	if len(banned) < usable {
		return banned
	}
	for _, id := range banned {
		if !rot.avoid[id] {
			usable--
		}
	}
	if usable <= 0 {
		return nil
	}
	return banned
}

func union(a, b []string) []string {
	if len(a) == 0 {
		return b
	}
	both := slices.Concat(a, b)
	slices.Sort(both)
	return slices.Compact(both)
}

// SiteTrial is Trial for the bans of one site.
func (d *Detector) SiteTrial(routing *worker.Routing, host string, kind Kind, retryable bool, skip func(proxyID string) bool) Trial {
	if d.siteBans.Load() == 0 {
		return Trial{}
	}
	at := siteKey{routing.Name, host}
	d.mu.Lock()
	defer d.mu.Unlock()
	s, now := d.sites[at], d.config.Now()
	if s == nil {
		return Trial{}
	}
	if s.skip > 0 {
		s.skip--
		return Trial{}
	}
	if now.Before(s.due) {
		return Trial{}
	}
	var oldest *record
	var trial Trial
	ejected := d.rotation(routing).avoid
	for i, id := range s.banned {
		k := key{id, at.routing, at.name}
		r := d.records[k]
		if i == 0 || r.until.Before(s.due) {
			s.due = r.until
		}
		if ejected[id] || skip(id) || !d.ripe(r, kind, retryable, now) {
			continue
		}
		if oldest == nil || r.until.Before(oldest.until) {
			oldest, trial = r, Trial{key: k}
		}
	}
	if oldest != nil {
		oldest.onTrial, s.skip = true, trialSpacing-1
	}
	return trial
}

// indexSiteBan adds a ban to its site, if it is new.
func (d *Detector) indexSiteBan(k key) {
	s := d.sites[k.ofSite()]
	if s == nil {
		s = &site{}
		d.sites[k.ofSite()] = s
	}
	s.due, s.used = time.Time{}, d.successes
	i, found := slices.BinarySearch(s.banned, k.proxyID)
	if found {
		return
	}
	s.banned = slices.Insert(slices.Clip(s.banned), i, k.proxyID)
	if d.siteBans.Add(1) > MaxSiteBans {
		d.evictSiteBan(k)
	}
}

func (d *Detector) removeSiteBan(k key) {
	delete(d.records, k)
	d.siteBans.Add(-1)
	s := d.sites[k.ofSite()]
	i, _ := slices.BinarySearch(s.banned, k.proxyID)
	s.banned = slices.Concat(s.banned[:i], s.banned[i+1:])
	if len(s.banned) == 0 {
		delete(d.sites, k.ofSite())
	}
}

// evictSiteBan removes a ban other than keep.
func (d *Detector) evictSiteBan(keep key) {
	var victim key
	var used uint64
	sampled := 0
	for at, s := range d.sites { // in random order
		k := key{s.banned[0], at.routing, at.name}
		if k == keep {
			continue
		}
		if sampled == 0 || s.used < used {
			victim, used = k, s.used
		}
		sampled++
		if sampled == evictionSample {
			break
		}
	}
	if sampled > 0 {
		d.setOut(victim, d.records[victim], false)
		d.evicted.Add(1)
	}
}

// Evicted counts the site bans that were removed because the table was full.
func (d *Detector) Evicted() int64 { return d.evicted.Load() }
