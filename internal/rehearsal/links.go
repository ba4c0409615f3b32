package rehearsal

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// linkBudgets is how many representative pages there may be after each level of links. They are
// compared by all rules, and the crawl covers the others.
var linkBudgets = [...]int{30, 40}

// linksOf returns the distinct links of a view that may be followed, and those to the visitor's own
// machine.
func (r *run) linksOf(ctx context.Context, p *page, w *fetch.View) (links []*url.URL) {
	if r.hasNoFollow(w) && p.First && !w.RequiresLogin() {
		r.note("the links of %s were not followed, because it has nofollow; list pages in rehearse_paths", r.nameOf(p))
	}
	if r.hasNoFollow(w) || p.LoggedIn {
		return nil
	}
	seen := map[string]bool{discover.LocalName(w.URL): true}
	for _, link := range w.AllLinks() {
		name := discover.LocalName(link)
		isNear := classify.SameHost(w.URL, link) || classify.IsLocal(link)
		isCandidate := isNear && !seen[name] && safepath.SafeLink(link, r.stable.Settings.Exclude)
		if isCandidate && !p.sharesListedQuery(link) && r.robotsOf(ctx, r.stable, p.URL).Allows(link) {
			links = append(links, link)
			seen[name] = true
		}
	}
	return links
}

// sharesListedQuery reports whether a link repeats a parameter that the user gave, which may be a key.
func (p *page) sharesListedQuery(link *url.URL) bool {
	for key, values := range p.URL.Query() {
		if !p.IsLinked() && slices.Contains(link.Query()[key], values[0]) {
			return true
		}
	}
	return false
}

// linkedPage returns the page on the site of another that has the path of a link.
func (r *run) linkedPage(ctx context.Context, from *page, link *url.URL) *page {
	target := *link
	target.Scheme, target.Host = from.URL.Scheme, from.URL.Host
	robots := r.robotsOf(ctx, r.stable, from.URL)
	return &page{Target: &fetch.Target{Page: &donav1.Page{}, URL: &target, Robots: robots, InBrowser: r.explorer.Browser != nil}, cause: noTime}
}

// linkedPages selects new pages from the links that some pages have on stable. The targets also
// include the linked pages that were already known.
func (r *run) linkedPages(ctx context.Context, sources []*page, budget int) (added, targets []*page) {
	known := map[string]*page{}
	for _, p := range r.pagesWhere(func(p *page) bool { return !p.LoggedIn }) {
		known[p.URL.Host+discover.LocalName(p.URL)] = p
	}
	var candidates []*page
	for _, from := range sources {
		if from.Reference == nil {
			continue
		}
		for _, link := range r.linksOf(ctx, from, from.Reference) {
			key := from.URL.Host + discover.LocalName(link)
			switch p := known[key]; {
			case !classify.SameHost(from.URL, link):
			case p == nil:
				known[key] = r.linkedPage(ctx, from, link)
				candidates = append(candidates, known[key])
			case p.Reference != nil && !slices.Contains(targets, p):
				targets = append(targets, p)
			}
		}
	}
	added = r.crawl.choose(candidates, min(budget, r.crawl.limit))
	return added, append(targets, added...)
}

// choose takes one page of each kind, then a second one, and so on.
func (c *crawl) choose(candidates []*page, budget int) (chosen []*page) {
	rank := map[*page]int{}
	counts := maps.Clone(c.kinds)
	for _, p := range candidates {
		rank[p] = counts[discover.Kind(p.URL)]
		counts[discover.Kind(p.URL)]++
	}
	slices.SortStableFunc(candidates, func(a, b *page) int { return cmp.Compare(rank[a], rank[b]) })
	for _, p := range candidates {
		// Where the query selects the page, all pages have one kind.
		isRedundant := rank[p] >= discover.MaxOfKind && (p.URL.RawQuery == "" || 2*c.pages >= budget)
		if c.pages < budget && !isRedundant {
			chosen = append(chosen, p)
			c.kinds[discover.Kind(p.URL)]++
			c.pages++
		}
	}
	return chosen
}
