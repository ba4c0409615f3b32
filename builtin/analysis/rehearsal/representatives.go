package rehearsal

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
)

// linkBudgets is how many representative pages there may be after each level of links. They are
// requested from both versions before the series, and the crawl covers the others.
var linkBudgets = [...]int{30, 40}

// maxLinks is how many local links of a page are candidates, or are compared with the other version's.
const maxLinks = 500

// nearLinks returns the distinct links of a view to other pages of its host, and to the visitor's own
// machine, by their names.
func nearLinks(w *fetch.View) (names []string) {
	seen := map[string]bool{w.URL.RequestURI(): true}
	for link := range w.Links() {
		name := w.NameOf(link)
		if seen[name] {
			continue
		}
		seen[name] = true
		name = nearName(w, link)
		if name != "" && len(names) < maxLinks {
			names = append(names, name)
		}
	}
	return names
}

// nearName returns "" for a link to another site.
func nearName(w *fetch.View, reference markup.Reference) string {
	if reference.IsLocal() {
		return w.NameOf(reference)
	}
	switch link := reference.URL(w.URL); {
	case link == nil:
		return ""
	case classify.SameHost(w.URL, link) && !hasWrongScheme(w, link):
		return link.RequestURI()
	case classify.SameHost(w.URL, link), classify.IsLocal(link):
		return link.String()
	}
	return ""
}

// hasWrongScheme reports whether a link names the page's own port with the other protocol.
func hasWrongScheme(w *fetch.View, link *url.URL) bool {
	return link.Port() != "" && link.Host == w.URL.Host && link.Scheme != w.URL.Scheme
}

// followable returns the URLs of those of a view's nearLinks that may be requested without a crawl.
func (m *siteMap) followable(ctx context.Context, p *page, w *fetch.View, names []string) (links []*url.URL) {
	if !m.followsLinks {
		return nil
	}
	if m.hasNoFollow(w) && p.First && !w.RequiresLogin() {
		m.ledger.note("the links of %s were not followed, because it has nofollow; list pages in rehearse_paths", m.ledger.nameOf(p))
	}
	if m.hasNoFollow(w) || p.LoggedIn {
		return nil
	}
	for _, name := range names {
		if name[0] == '/' {
			name = w.URL.Scheme + "://" + w.URL.Host + name
		}
		link := discover.Resolve(w.URL, name)
		isCandidate := link != nil && safepath.SafeLink(link, m.stable.Settings.Exclude) && !p.sharesListedQuery(link)
		if isCandidate && m.robotsOf(ctx, m.stable, p.URL).Allows(link) {
			links = append(links, link)
		}
	}
	return links
}

// representatives selects new pages from the links that some pages have on stable. The targets also
// include the linked pages that were already known.
func (m *siteMap) representatives(ctx context.Context, sources []*page, budget int) (added, targets []*page) {
	known := map[string]*page{}
	for _, p := range m.ledger.pagesWhere(func(p *page) bool { return !p.LoggedIn }) {
		known[m.frontier.Identity(p.URL)] = p
	}
	var candidates []*page
	seen := map[string]bool{} // saves resolving a menu again
	for _, from := range sources {
		if from.Reference == nil {
			continue
		}
		names := slices.DeleteFunc(nearLinks(from.Reference), func(name string) bool { return seen[from.URL.Host+name] })
		for _, link := range m.followable(ctx, from, from.Reference, names) {
			if !classify.SameHost(from.URL, link) {
				continue
			}
			seen[from.URL.Host+discover.LocalName(link)] = true
			switch key := m.frontier.Identity(onSiteOf(from, link)); {
			case known[key] == nil:
				known[key] = m.linkedPage(ctx, from, link)
				candidates = append(candidates, known[key])
			case known[key].Reference != nil && !slices.Contains(targets, known[key]):
				targets = append(targets, known[key])
			}
		}
	}
	added = m.choose(candidates, min(budget, m.limit))
	return added, append(targets, added...)
}

// choose takes one page of each kind, then a second one, and so on.
func (m *siteMap) choose(candidates []*page, budget int) (chosen []*page) {
	rank := map[*page]int{}
	counts := maps.Clone(m.kinds)
	for _, p := range candidates {
		rank[p] = counts[discover.Kind(p.URL)]
		counts[discover.Kind(p.URL)]++
	}
	slices.SortStableFunc(candidates, func(a, b *page) int { return cmp.Compare(rank[a], rank[b]) })
	for _, p := range candidates {
		// Where the query selects the page, all pages have one kind.
		isRedundant := rank[p] >= discover.MaxOfKind && (p.URL.RawQuery == "" || 2*m.pages >= budget)
		if m.pages < budget && !isRedundant {
			chosen = append(chosen, p)
			m.kinds[discover.Kind(p.URL)]++
			m.pages++
		}
	}
	return chosen
}
