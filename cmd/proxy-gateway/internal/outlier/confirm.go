package outlier

import (
	"slices"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

const (
	confirmWithin = 30 * time.Second // for another proxy to reach the target of a failure
	crowd         = 8                // so many suspects suggest an outage of the target
	enoughPages   = 3                // that fail through one proxy and no other, to rule out the page
	stuckAfter    = 2                // failures without a second opinion

	maxSuspectsPerTarget = 64
	maxSuspects          = 8192
)

// place is a target as one kind of traffic of one routing sees it.
type place struct {
	routing string
	kind    Kind
	target  target.Target
}

// suspect holds one proxy's consecutive failures for a target that no retry could confirm, such as
// those of POSTs.
type suspect struct {
	last    Failure
	at      time.Time
	count   int
	pages   []uint64 // that failed, latest last
	anyPage bool     // the failures do not depend on the page

	method     string // of the last failure
	methodOnly bool   // the site refuses that method, but has served another through the proxy

	outlasted bool // another proxy has reached the target since the last failure
	excused   bool // that has been evaluated, so only a repetition counts
}

// refutedBy reports whether a success through another proxy shows that the suspect is at fault.
func (s *suspect) refutedBy(res *Result) bool {
	evaluated := s.excused && s.outlasted
	unrelated := s.methodOnly && res.Method != s.method
	stillRefused := s.last.Cause == Ban && !res.Proof
	if evaluated || unrelated || stillRefused {
		return false
	}
	return s.failed(res.Page, res.Request)
}

func (s *suspect) failed(page, request uint64) bool {
	if s.last.needsSameRequest() {
		return slices.Contains(s.pages, request)
	}
	return s.anyPage || slices.Contains(s.pages, page)
}

// needsSameRequest reports whether the site may have refused the credentials or the body.
func (f *Failure) needsSameRequest() bool { return f.Cause == Ban && !f.ByURL }

// Stuck lists the proxies that keep failing a page while no other reaches its target. A request that
// cannot be retried should use another, or a strategy that always picks them would never find out.
func (d *Detector) Stuck(routing *worker.Routing, kind Kind, to target.Target, page, request uint64) (proxyIDs []string) {
	if !d.tracking.Load() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range d.unconfirmed[place{routing.Name, kind, to}] {
		repeated := s.count >= stuckAfter || s.excused
		if repeated && !s.outlasted && s.failed(page, request) {
			proxyIDs = append(proxyIDs, s.last.ProxyID)
		}
	}
	return proxyIDs
}

// suspect keeps a failure until another request shows whether its page works.
func (d *Detector) suspect(res *Result, f Failure, now time.Time) {
	at := place{res.Routing.Name, res.Kind, f.Target}
	list := d.unconfirmed[at]
	i := slices.IndexFunc(list, func(s *suspect) bool { return s.last.ProxyID == f.ProxyID })
	if i < 0 && len(list) == maxSuspectsPerTarget {
		list = d.dismiss(at, func(s *suspect) bool { return s.outlasted && !s.excused })
	}
	if i < 0 && len(list) == maxSuspectsPerTarget {
		return
	}
	if i < 0 {
		i, list = len(list), append(list, &suspect{})
		d.unconfirmed[at] = list
		d.suspects++
	}
	s, page := list[i], res.Page
	if f.needsSameRequest() {
		page = res.Request
	}
	if s.last.Cause != f.Cause || s.last.ByURL != f.ByURL {
		*s = suspect{}
	}
	s.last, s.at, s.outlasted = f, now, false
	s.method, s.methodOnly = res.Method, s.methodOnly && s.method == res.Method
	s.count++
	if !slices.Contains(s.pages, page) {
		s.pages = append(s.pages[max(len(s.pages)+1-enoughPages, 0):], page)
	}
	pageWorks := res.ProxyID != "" && res.Target != f.Target // at another address
	s.anyPage = pageWorks || f.Stage != controlplanev1.Outcome_STAGE_RESPONSE_HEADERS || s.ownPages(list) == enoughPages
	for other := range d.unconfirmed { // in random order
		if d.suspects <= maxSuspects {
			break
		}
		d.dismiss(other, func(*suspect) bool { return true })
	}
}

// ownPages counts the pages that have failed through no other suspect.
func (s *suspect) ownPages(all []*suspect) (n int) {
	for _, hash := range s.pages {
		if !slices.ContainsFunc(all, func(other *suspect) bool { return other != s && slices.Contains(other.pages, hash) }) {
			n++
		}
	}
	return n
}

// dismiss removes suspects, and returns the others.
func (d *Detector) dismiss(at place, which func(*suspect) bool) []*suspect {
	before := len(d.unconfirmed[at])
	left := slices.DeleteFunc(d.unconfirmed[at], which)
	d.suspects -= before - len(left)
	if len(left) == 0 {
		delete(d.unconfirmed, at)
	} else {
		d.unconfirmed[at] = left
	}
	return left
}

// confirm counts the kept failures for a page that a proxy has just fetched, and returns those
// that exclude a proxy.
func (d *Detector) confirm(res *Result, now time.Time) (excluded []worker.Outcome) {
	at := place{res.Routing.Name, res.Kind, res.Target}
	if len(d.unconfirmed[at]) == 0 {
		return nil
	}
	outage, refuted := false, 0
	d.dismiss(at, func(s *suspect) bool {
		recovered := s.last.ProxyID == res.ProxyID
		if recovered && s.last.ByURL && res.Method != s.method { // a site may ban only writes
			s.methodOnly, recovered = true, false
		}
		if s.refutedBy(res) {
			refuted++
			outage = outage || recovered
		}
		return recovered
	})
	d.dismiss(at, func(s *suspect) bool {
		counts := s.refutedBy(res)
		s.outlasted = true
		switch {
		case !counts:
			return false
		case outage, now.Sub(s.at) > confirmWithin:
			return true
		case refuted >= crowd && !s.excused: // an outage of the target or a bad list: avoid them, blame none
			d.disprove(res, &s.last, res.Kind, now)
			s.excused = true
			return false
		}
		if refuted > 1 || len(s.pages) > 1 && !s.anyPage {
			s.count = 1 // possibly a single outage of the target, or a broken page
		}
		d.strike(res, &s.last, res.Kind, s.count, now)
		if s.last.EjectedFor > 0 {
			s.last.NoAttempt = true
			excluded = append(excluded, s.last.Outcome)
		}
		if s.last.EjectedFor == 0 && len(s.pages) == enoughPages { // its next failure need not rule out the page again
			s.count, s.excused = 0, true
			return false
		}
		return true
	})
	return excluded
}
