package outlier

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/routing/plan"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// A confirmed failure that involves a site counts against that pair of site and proxy. The proxy
// is ejected only if it has failed at several sites since its last success, which include all
// where it has ever worked. Those may never be requested again, so many sites suffice too.
const (
	severalSites = 3
	manySites    = 8

	maxStreaks = 8192
)

// streak is the consecutive failures of a pair that is not suspended yet.
type streak struct {
	count   [2]int // by Kind
	updated time.Time
}

// siteBit stands for a site in a set of 64 bits. Sites that share a bit are taken for one.
func siteBit(host string) uint64 { return 1 << (plan.Key(host) % 64) }

// worksElsewhere reports whether a proxy has carried this kind of traffic to a site at which it
// has not failed since, apart from the given one.
func (d *Detector) worksElsewhere(proxyID, host string, kind Kind) bool {
	failed := siteBit(host)
	if r := d.records[key{proxyID: proxyID}]; r != nil {
		for _, other := range r.failedAt {
			failed |= siteBit(other)
		}
	}
	s := d.standingOf(proxyID)
	return s != nil && s.sites[kind].Load()&^failed != 0
}

// worksNowhere reports whether a proxy's failures at sites are its own fault.
func (d *Detector) worksNowhere(f *Failure, r *record) bool {
	if len(r.failedAt) < severalSites {
		return false
	}
	elsewhere := d.worksElsewhere(f.ProxyID, f.TargetHost, Plain) || d.worksElsewhere(f.ProxyID, f.TargetHost, Tunnel)
	return !elsewhere || len(r.failedAt) >= manySites
}

func (r *record) failAt(host string) {
	if !slices.Contains(r.failedAt, host) {
		r.failedAt = append(r.failedAt[max(len(r.failedAt)+1-manySites, 0):], host)
	}
}

// strikePair counts failures against a pair, and suspends it after limit in a row.
func (d *Detector) strikePair(res *Result, f *Failure, kind Kind, count, limit int, now time.Time) {
	k := f.key()
	if r := d.records[k]; r != nil && r.out {
		return
	}
	s := d.streakOf(k, now)
	s.count[kind] += count
	suspended := 0
	if site := d.sites[k.ofSite()]; site != nil {
		suspended = len(site.banned)
	}
	if s.count[kind] >= cmp.Or(d.config.Failures, limit) && d.mayExclude(res, suspended+1) {
		delete(d.streaks, k)
		d.exclude(res.Routing, f, k, kind, now)
	}
}

func (d *Detector) streakOf(k key, now time.Time) *streak {
	s := d.streaks[k]
	if s == nil {
		for other := range d.streaks { // in random order
			if len(d.streaks) < maxStreaks {
				break
			}
			delete(d.streaks, other)
		}
		s = &streak{}
		d.streaks[k] = s
	}
	s.updated = now
	return s
}

// acquit ends the streaks that a success refutes.
func (d *Detector) acquit(res *Result) {
	if r := d.records[key{proxyID: res.ProxyID}]; r != nil && res.refutes(r) {
		r.streak[res.Kind] = 0
		if !r.out {
			r.failedAt = nil
		}
	}
	k := key{res.ProxyID, res.Routing.Name, res.Host}
	unusedTunnel := res.Kind == Tunnel && !res.Proof
	if s := d.streaks[k]; s != nil && !unusedTunnel {
		s.count[res.Kind] = 0
		if s.count == [2]int{} {
			delete(d.streaks, k)
		}
	}
}

// own reports whether the connection or login to the proxy itself has failed.
func (f *Failure) own() bool {
	return f.Cause == Proxy || f.Class == controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH
}
