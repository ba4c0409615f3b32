package rehearsal

import (
	"net/url"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
)

// moves has the pages that only the canary redirects, by their destination.
type moves map[string][]*page

// hasMoved reports whether the canary leads a visitor to another page than stable does.
func hasMoved(stable, canary *view) bool {
	to := destinationKey(canary.destination())
	return to != destinationKey(canary.requested) && to != destinationKey(stable.destination())
}

// destinationKey ignores a final slash, and parameters that are a return address.
func destinationKey(u *url.URL) string {
	query := u.Query()
	for key, values := range query {
		if strings.HasPrefix(values[0], "/") || strings.Contains(values[0], "://") {
			query.Del(key)
		}
	}
	return strings.TrimSuffix(u.Path, "/") + "?" + query.Encode()
}

// lostToOnePage finds an error page with an ordinary name: many routes newly lead to it. The
// first of them looked like moved pages, so it reopens those.
func (r *run) lostToOnePage(t *probe, canary *view) *loss {
	p, symptom := t.page, classify.Redirect.String()
	arrives := canary.redirectKind() == classify.WithinSite && (canary.succeeded() || canary.redirect != nil)
	intended := canary.excusedRedirect || r.isAccepted(p, symptom) || p.cause == notAPage
	if !arrives || intended || !hasMoved(p.reference, canary) {
		return nil
	}
	key := destinationKey(canary.destination())
	earlier := r.moves[key]
	if !slices.Contains(earlier, p) {
		r.moves[key] = append(earlier, p)
	}
	if !areMany(r.moves[key]) {
		return nil
	}
	if !areMany(earlier) {
		for _, other := range earlier {
			r.reopen(other, t.endpoint)
		}
	}
	return &loss{symptom: symptom, what: canary.describeRedirect() + ", as other routes do"}
}

// areMany counts the routes once that already lead to one page on stable.
func areMany(pages []*page) bool {
	routes := map[string]bool{}
	for _, p := range pages {
		if p.cause != notAPage {
			routes[strings.TrimSuffix(routeOf(p.reference.destination()), "/")] = true
		}
	}
	return len(routes) >= classify.ManyRoutes
}

func (r *run) reopen(p *page, endpoint string) {
	isOpen := slices.ContainsFunc(r.open, func(t *probe) bool { return t.page == p })
	if !isOpen && p.loss == nil && p.cause != notAPage {
		p.matched = false
		r.open = append(r.open, &probe{page: p, endpoint: endpoint})
	}
}
