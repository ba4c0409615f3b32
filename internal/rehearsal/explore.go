package rehearsal

import (
	"context"
	"time"

	"github.com/dodona-project/dodona/internal/rehearsal/rules"
)

// explore compares the pages behind the login, and then the representative ones.
func (r *run) explore(ctx context.Context) {
	if r.site == nil {
		return
	}
	sources := r.pagesWhere((*page).isRequired)
	if r.stable.Settings.Login != nil && r.mayPass() {
		r.compareLoggedIn(ctx)
	}
	if !r.explorer.Explores {
		return
	}
	for _, budget := range linkBudgets {
		var added []*page
		added, sources = r.linkedPages(ctx, sources, budget)
		// After a difference, more pages only complete the list of what to accept.
		mayBeIntended := r.hasDifference() && len(r.working()) > 0 && time.Now().Before(r.reportUntil)
		if len(added) > 0 && !r.mayPass() && !mayBeIntended {
			r.crawl.pages -= len(added)
			if !r.shouldCrawl() {
				r.note("the rehearsal ended before it had followed all links, so more pages may differ")
			}
			return
		}
		r.compareMore(ctx, added...)
	}
}

// compareMore adds pages, and requests each from one endpoint of the canary.
func (r *run) compareMore(ctx context.Context, pages ...*page) {
	probes := r.probesFor(pages)
	r.pages = append(r.pages, pages...)
	r.sweep(ctx, probes)
}

func (r *run) probesFor(pages []*page) (probes []*probe) {
	for i, p := range pages {
		probes = append(probes, &probe{page: p, endpoint: r.canary.Endpoints[(len(r.pages)+i)%len(r.canary.Endpoints)]})
	}
	return probes
}

// announce reports a page's first loss, before it is confirmed.
func (r *run) announce(p *page, found *rules.Loss) {
	if r.options.Suspect != nil && !p.announced {
		r.options.Suspect(r.describeRequest(p, r.canary) + " " + found.What)
	}
	p.announced = true
}

func (r *run) reportProgress() {
	if r.options.Progress != nil {
		r.options.Progress(len(r.pagesWhere(func(p *page) bool { return p.cause != noTime })), len(r.pages))
	}
}
