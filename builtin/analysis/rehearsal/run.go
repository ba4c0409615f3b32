package rehearsal

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/spec/explore"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// The first pagesPerEndpoint pages are requested from each of the first maxEndpoints endpoints.
const (
	maxEndpoints     = 8
	pagesPerEndpoint = 50
)

// A run is one rehearsal. It has no state of its own, and only sets the order of its parts.
type run struct {
	*scope
	ledger       *ledger
	baseline     *baseline
	siteMap      *siteMap
	findings     *findings
	confirmation *confirmation
	login        *login
	series       *series
	crawl        *crawl
}

func newRun(o Options, req *pluginv1.EvaluateRequest) *run {
	l := newLedger(o, req)
	s := l.scope
	b := &baseline{scope: s}
	m := newSiteMap(l, b, int(cmp.Or(req.Rehearsal.ExplorePages, explore.DefaultPages)))
	if s.crawls {
		s.canary.Originals = fetch.NewOriginals(s.stable, s.onStable)
	}
	if s.crawls && s.followsLinks {
		s.explorer.MayDownload = m.mayDownload
	}
	links := &linkTester{scope: s, ledger: l, siteMap: m, tested: map[linkKey]linkResult{}}
	compares := newComparer(l, links, &fields{scope: s, ledger: l, baseline: b})
	browses, screens := newBrowsing(l), newScreening(compares)
	found := newFindings(compares, m, browses, screens)
	c := &confirmation{
		scope: s, ledger: l, baseline: b, siteMap: m, comparer: compares, screening: screens, browsing: browses, findings: found,
		explainer: &explainer{
			scope: s, ledger: l, baseline: b, siteMap: m, comparer: compares,
			replacements: map[*discover.Link]bool{}, invented: map[string]*catchAll{},
		},
		beginUntil: s.began.Add(s.scaled(pageTime) + s.warmup), reportUntil: s.began.Add(s.scaled(reportTime)),
	}
	if o.Unpaced && o.Browser == nil {
		c.reportUntil = c.beginUntil
	}
	return &run{
		scope: s, ledger: l, baseline: b, siteMap: m, findings: found, confirmation: c, crawl: newCrawl(c),
		login:  &login{scope: s, ledger: l, baseline: b, confirmation: c},
		series: &series{scope: s, ledger: l, comparer: compares},
	}
}

// compareAll gives every page its outcome. It returns a loss of the whole service, or nil.
func (r *run) compareAll(ctx context.Context) (trend *rules.Loss) {
	r.compareKnownPages(ctx)
	if r.confirmation.mayPass() && r.baseline.lost == nil && !r.options.Static {
		trend = r.series.findTrend(ctx)
	}
	// The crawl comes last, because it may use up a quota of the canary.
	if trend == nil && r.crawl.isWorthwhile() {
		r.crawl.run(ctx)
	}
	r.confirmation.finish(ctx)
	r.findings.finish(ctx)
	return trend
}

// compareKnownPages requests each listed and remembered page from one endpoint of the canary, then
// the pages that those lead to, and then each page from the further endpoints.
func (r *run) compareKnownPages(ctx context.Context) {
	endpoints := slices.Clone(r.canary.Endpoints)
	for shift := range endpoints {
		var probes []*probe
		for i, p := range r.ledger.pages {
			onEveryEndpoint := p.matched && !p.LoggedIn && i < pagesPerEndpoint
			if shift == 0 || onEveryEndpoint {
				probes = append(probes, &probe{page: p, endpoint: endpoints[(i+shift)%len(endpoints)]})
			}
		}
		left := r.confirmation.sweep(ctx, probes)
		if shift == 0 && r.site != nil {
			r.explore(ctx)
		}
		if !r.confirmation.mayPass() {
			return
		}
		if shift > 0 && left > 0 {
			r.ledger.note("there was no time to request each page from every endpoint")
		}
	}
	if len(endpoints) > 1 && len(r.ledger.pages) > pagesPerEndpoint {
		r.ledger.note("only the first %d pages were requested from every endpoint", pagesPerEndpoint)
	}
}

// explore compares the pages behind the login, and then the representative ones.
func (r *run) explore(ctx context.Context) {
	sources := r.ledger.pagesWhere((*page).isRequired)
	if r.stable.Settings.Login != nil && r.confirmation.mayPass() {
		r.login.compare(ctx)
	}
	if !r.followsLinks {
		return
	}
	for _, budget := range linkBudgets {
		var added []*page
		added, sources = r.siteMap.representatives(ctx, sources, budget)
		// After a difference, more pages only complete the list of what to accept.
		mayBeIntended := r.ledger.hasDifference() && len(r.ledger.working()) > 0 && time.Now().Before(r.confirmation.reportUntil)
		if len(added) > 0 && !r.confirmation.mayPass() && !mayBeIntended {
			r.siteMap.pages -= len(added)
			if !r.crawl.isWorthwhile() {
				r.ledger.note("the rehearsal ended before it had followed all links, so more pages may differ")
			}
			return
		}
		r.confirmation.compareMore(ctx, added...)
	}
}
