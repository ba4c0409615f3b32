package rehearsal

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/rules"
)

// moves has the pages that only the canary redirects, by their destination.
type moves map[string][]*page

// lostToOnePage finds an error page with an ordinary name: many routes newly lead to it. The
// first of them looked like moved pages, so it reopens those.
func (r *run) lostToOnePage(t *probe, canary *fetch.View) *rules.Loss {
	p, symptom := t.page, classify.Redirect.String()
	arrives := canary.RedirectKind() == classify.WithinSite && (canary.Succeeded() || canary.Redirect != nil)
	intended := canary.ExcusedRedirect || r.isAccepted(p, symptom) || p.cause == notAPage
	if !arrives || intended || !rules.HasMoved(p.Reference, canary) {
		return nil
	}
	key := rules.DestinationKey(canary.Destination())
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
	return &rules.Loss{Symptom: symptom, What: canary.DescribeRedirect() + ", as other routes do"}
}

// areMany counts the routes once that already lead to one page on stable.
func areMany(pages []*page) bool {
	routes := map[string]bool{}
	for _, p := range pages {
		if p.cause != notAPage {
			routes[strings.TrimSuffix(discover.Route(p.Reference.Destination()), "/")] = true
		}
	}
	return len(routes) >= classify.ManyRoutes
}

func (r *run) reopen(p *page, endpoint string) {
	if !r.isOpen(p) && p.loss == nil && p.cause != notAPage {
		p.matched = false
		r.open = append(r.open, &probe{page: p, endpoint: endpoint})
	}
}
