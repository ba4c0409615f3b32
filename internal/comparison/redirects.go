package comparison

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/internal/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A redirect within the site is a normal response if it leads to a page that works, unless many
// routes lead there. The same rule applies to both variants, so old redirects cancel out.
const (
	maxRedirects = 128
	maxHops      = 5
	// unfollowedRedirects are excused before any client has reached their target.
	unfollowedRedirects = 2
)

// excusesRedirect records a redirect, and reports whether it is a normal response.
func (r Recorder) excusesRedirect(call Call) bool {
	if call.Symptom != classify.Redirect || call.Sample.GetRedirect() != classify.WithinSite {
		return false
	}
	link := &statev1.RouteRedirect{From: classify.Hash(call.Route), To: call.Sample.GetRedirectRoute(), Canary: call.servedByCanary()}
	if isWrite(classify.Method(call.Route)) {
		return r.targetWorks(link)
	}
	at := slices.IndexFunc(r.Redirects, func(old *statev1.RouteRedirect) bool {
		return old.From == link.From && old.To == link.To && old.Canary == link.Canary
	})
	if at >= 0 {
		link = r.Redirects[at]
		r.Redirects = slices.Delete(r.Redirects, at, at+1)
	}
	link.Count++
	r.Redirects = append(r.Redirects[max(0, len(r.Redirects)+1-maxRedirects):], link)
	if link.To != link.From && r.stillServes(call) {
		return false
	}
	unfollowed := link.Count <= unfollowedRedirects && lookUp(r.Ledger.GetPages(), link.To) == nil
	return (unfollowed || r.targetWorks(link)) && !r.collectsPages(link.To)
}

// stillServes reports whether a page that redirects is also served at its own address. It has not
// moved then, and the redirect may stand for an error or a lost session.
func (r Recorder) stillServes(call Call) bool {
	route := classify.Hash(call.Route)
	page := lookUp(r.Ledger.GetPages(), route)
	if page.has(flagHasQueries) {
		page = lookUp(r.Ledger.GetPages(), combine(route, cmp.Or(call.Sample.GetQuery(), noQuery)))
	}
	return page.has(flagCanaryServed) || !call.servedByCanary() && page.count(colServed) > 0
}

// hasMoved reports whether the canary's latest redirect of a route is a normal response.
func (r Recorder) hasMoved(route uint32) bool {
	link := r.redirectFrom(route, true)
	return link != nil && r.targetWorks(link) && !r.collectsPages(link.To)
}

func (r Recorder) redirectFrom(route uint32, canary bool) *statev1.RouteRedirect {
	for _, link := range slices.Backward(r.Redirects) {
		if link.From == route && link.Canary == canary {
			return link
		}
	}
	return nil
}

// targetWorks follows a chain of redirects. A target that the canary has not been asked for works
// if it does on stable.
func (r Recorder) targetWorks(link *statev1.RouteRedirect) bool {
	for hops := 0; link != nil && hops < maxHops; hops++ {
		target := lookUp(r.Ledger.GetPages(), link.To)
		triedOnCanary := link.Canary && target.has(flagCanaryTried)
		if target.has(flagCanaryServed) || !triedOnCanary && target.count(colServed) > 0 {
			return true
		}
		link = r.redirectFrom(link.To, link.Canary)
	}
	return false
}

// collectsPages reports whether many routes lead to one target, as they do to an error page. It
// does not count routes that have only ever redirected.
func (r Recorder) collectsPages(target uint32) bool {
	sources := map[uint32]bool{}
	for _, link := range r.Redirects {
		if link.To != target || link.From == target {
			continue
		}
		if from := lookUp(r.Ledger.GetPages(), link.From); from.count(colServed) > 0 || from.has(flagCanaryServed) {
			sources[link.From] = true
		}
	}
	return len(sources) >= classify.ManyRoutes
}
