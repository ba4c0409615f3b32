package judge

import (
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A redirect within the site is a normal response if it leads to a page that works, unless many
// routes lead there. The same rule applies to both versions, so old redirects cancel out.
const (
	maxRedirects = 128
	maxHops      = 5
	// unfollowedRedirects are excused before any client has reached their target.
	unfollowedRedirects = 2
)

// excusesRedirect records a redirect, and reports whether it is a normal response.
func (r *Record) excusesRedirect(o Outcome) bool {
	if o.Symptom != classify.Redirect || o.Sample.GetRedirect() != classify.WithinSite {
		return false
	}
	link := &statev1.RouteRedirect{From: o.page().route, To: o.Sample.GetRedirectRoute(), Canary: !o.Old}
	if o.IsWrite() { // if a page of the old version now fails, the fault is that page's and not the form's
		return r.usual.serves(scope{route: link.To}) || r.targetWorks(link)
	}
	links := r.stored.Redirects
	at := slices.IndexFunc(links, func(old *statev1.RouteRedirect) bool {
		return old.From == link.From && old.To == link.To && old.Canary == link.Canary
	})
	if at >= 0 {
		link = links[at]
		links = slices.Delete(links, at, at+1)
	}
	if !o.Sample.GetRepetition() {
		link.Count++
	}
	r.stored.Redirects = append(links[max(0, len(links)+1-maxRedirects):], link)
	if link.To != link.From && r.stillServes(o) {
		return false
	}
	target := scope{route: link.To}
	unfollowed := link.Count <= unfollowedRedirects && !r.own.tried(target) && !r.usual.tried(target)
	return (unfollowed || r.targetWorks(link)) && !r.collectsPages(link.To)
}

// sum adds up a scope's rows for anonymous reads and for other requests.
func (t table) sum(s scope, of func(row) int) int {
	other := s
	other.anonymous = !s.anonymous
	return of(t.of(s)) + of(t.of(other))
}

func (t table) tried(s scope) bool  { return t.sum(s, row.total) > 0 }
func (t table) serves(s scope) bool { return t.sum(s, row.served) > 0 }

// stillServes reports whether a page that redirects is also served at its own address. It has not
// moved then, and the redirect may stand for an error or a lost session.
func (r *Record) stillServes(o Outcome) bool {
	return r.own.serves(o.page()) || o.Old && r.usual.serves(o.page())
}

// HasMoved reports whether the new version's latest redirect of a route is a normal response.
func (r *Record) HasMoved(route uint32) bool {
	link := r.redirectFrom(route, true)
	return link != nil && r.targetWorks(link) && !r.collectsPages(link.To)
}

func (r *Record) redirectFrom(route uint32, onNew bool) *statev1.RouteRedirect {
	for _, link := range slices.Backward(r.stored.Redirects) {
		if link.From == route && link.Canary == onNew {
			return link
		}
	}
	return nil
}

// targetWorks follows a chain of redirects. A target that the new version has had no request for
// works if it does on the old one.
func (r *Record) targetWorks(link *statev1.RouteRedirect) bool {
	for hops := 0; link != nil && hops < maxHops; hops++ {
		target := scope{route: link.To}
		triedOnNew := link.Canary && r.own.tried(target)
		if r.own.serves(target) || !triedOnNew && r.usual.serves(target) {
			return true
		}
		link = r.redirectFrom(link.To, link.Canary)
	}
	return false
}

// collectsPages reports whether many routes lead to one target, as they do to an error page. It
// does not count routes that have only ever redirected.
func (r *Record) collectsPages(target uint32) bool {
	sources := map[uint32]bool{}
	for _, link := range r.stored.Redirects {
		if link.To != target || link.From == target {
			continue
		}
		if from := (scope{route: link.From}); r.usual.serves(from) || r.own.serves(from) {
			sources[link.From] = true
		}
	}
	return len(sources) >= classify.ManyRoutes
}
