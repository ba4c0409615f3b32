package rehearsal

import (
	"context"
	"net/url"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

type robotsKey struct {
	variant *fetch.Variant
	host    string
}

// A siteMap has the pages that links and sitemaps lead to, and decides which may be requested.
type siteMap struct {
	*scope
	ledger   *ledger
	baseline *baseline

	frontier *discover.Frontier
	robots   map[robotsKey]*discover.Robots
	limit    int            // explore_pages
	pages    int            // that count toward it
	kinds    map[string]int // of the representative pages
}

func newSiteMap(l *ledger, b *baseline, limit int) *siteMap {
	m := &siteMap{
		scope: l.scope, ledger: l, baseline: b, limit: limit,
		frontier: discover.NewFrontier(), robots: map[robotsKey]*discover.Robots{}, kinds: map[string]int{},
	}
	if keyOf := l.options.PageKey; keyOf != nil {
		keys := map[string]string{}
		m.frontier.PageKey = func(urlPath string) string {
			key, found := keys[urlPath]
			if !found {
				key = keyOf(urlPath)
			}
			if !found && len(keys) < 4*discover.MaxKnown {
				keys[urlPath] = key
			}
			return key
		}
	}
	return m
}

// addLinks makes the links of both versions of a public page known.
func (m *siteMap) addLinks(p *page, canary *fetch.View) {
	isPublished := !p.LoggedIn && (p.isRequired() || p.IsLinked())
	isSource := m.explorer.Explores && isPublished
	switch stable := p.Reference; {
	case !isSource:
	case stable == nil:
		m.addLinksOf(p, canary, discover.Canary)
	case stable.IsCopy:
		m.addLinksOf(p, canary, discover.Stable|discover.Canary)
	default:
		m.addLinksOf(p, stable, discover.Stable)
		m.addLinksOf(p, canary, discover.Canary)
	}
}

func (m *siteMap) addLinksOf(p *page, w *fetch.View, versions discover.Versions) {
	from := discover.Source{
		Name: m.ledger.nameOf(p), Site: p.URL, URL: w.URL, Link: p.link, Versions: versions,
		Compared: p.Reference != nil, NoFollow: m.hasNoFollow(w),
	}
	if p.link != nil {
		from.Depth = p.link.Depth
	}
	if p.isBehindKey() {
		from.IsPrivate = func(*url.URL) bool { return true }
	} else if p.hasListedQuery() {
		from.IsPrivate = p.sharesListedQuery
	}
	m.frontier.Add(from, anchorsOf(w))
	m.frontier.Incomplete = m.frontier.Incomplete || w.Incomplete && w.HasLinks
}

// anchorsOf returns the references to other pages in the markup, and those that the browser has found.
func anchorsOf(w *fetch.View) []discover.Anchor {
	anchors := make([]discover.Anchor, 0, len(w.References)+1)
	own := w.URL.RequestURI()
	for _, r := range w.References {
		if isPage := r.Kind == markup.Link || r.Kind == markup.Frame; isPage && r.Target != own {
			anchors = append(anchors, discover.Anchor{Reference: r.Target, NoFollow: r.NoFollow})
		}
	}
	if w.Refresh.Target != own {
		anchors = append(anchors, discover.Anchor{Reference: w.Refresh.Target})
	}
	if !w.IsRendered() {
		return anchors
	}
	for link := range w.Links() {
		if name := w.NameOf(link); name != own {
			anchors = append(anchors, discover.Anchor{Reference: name})
		}
	}
	return anchors
}

func (m *siteMap) hasNoFollow(w *fetch.View) bool {
	inBrowser := w.IsRendered() && w.Shown.NoFollow
	return (w.NoFollow || inBrowser) && !m.options.IgnoreRobots
}

// markTaken marks the links to the pages that were compared before the crawl, including the target
// of the first page's redirect.
func (m *siteMap) markTaken() {
	take := func(u *url.URL) {
		if link := m.frontier.Find(u); link != nil {
			link.Taken = true
		}
	}
	for _, p := range m.ledger.pages {
		if p.Crawled || p.LoggedIn {
			continue
		}
		take(p.URL)
		if p.First && p.Reference != nil {
			take(onSiteOf(p, p.Reference.URL))
		}
	}
}

// onSiteOf returns a URL with the scheme and host of a page.
func onSiteOf(p *page, u *url.URL) *url.URL {
	moved := *u
	moved.Scheme, moved.Host = p.URL.Scheme, p.URL.Host
	return &moved
}

// linkedPage returns the page on the site of another that has the path of a link.
func (m *siteMap) linkedPage(ctx context.Context, from *page, link *url.URL) *page {
	target := &fetch.Target{
		Page: &donav1.Page{}, URL: onSiteOf(from, link), Robots: m.robotsOf(ctx, m.stable, from.URL), InBrowser: m.explorer.Browser != nil,
	}
	p := newPage(target)
	p.link = m.frontier.Find(target.URL)
	return p
}

// skipCause returns why the crawl must not request a known page, or "".
func (m *siteMap) skipCause(ctx context.Context, link *discover.Link) cause {
	switch {
	case safepath.Excluded(link.URL.Path, m.stable.Settings.Exclude):
		return excluded
	case !m.followsLinks && !link.InSitemap:
		return onlyLinked
	case !link.Public:
		return confidential
	case !link.Followable:
		return markedNoFollow
	case m.mayAct(link):
		return mayAct
	case !m.robotsOf(ctx, m.stable, link.URL).Allows(link.URL):
		return disallowed
	case link.Versions == discover.Canary && !m.robotsOf(ctx, m.canary, link.URL).Allows(link.URL):
		return disallowed
	}
	return ""
}

// mayRequest applies the stricter rules of representative pages, unless the whole site is crawled.
func (m *siteMap) mayRequest(ctx context.Context, link *discover.Link) bool {
	return m.skipCause(ctx, link) == "" && (m.crawls || safepath.SafeLink(link.URL, nil))
}

// mayAct reports whether a request for a link could change data.
func (m *siteMap) mayAct(link *discover.Link) bool {
	isHarmless := m.options.Static || link.InSitemap && safepath.SafeInSitemap(link.URL)
	return !isHarmless && !safepath.SafePublicLink(link.URL)
}

// mayDownload applies the rules for links to a file that a browser would not load by itself.
func (m *siteMap) mayDownload(ctx context.Context, w *fetch.View, file *url.URL) bool {
	isHarmless := m.options.Static || safepath.SafeDownload(file)
	// A query may be a key, which the page's links may repeat.
	mayBePrivate := !w.Linked && w.Requested.RawQuery != ""
	site := w.Requested
	if m.canary.Site != nil {
		site = m.site
	}
	mayFollow := isHarmless && !mayBePrivate && !m.hasNoFollow(w)
	return mayFollow && m.robotsOf(ctx, m.stable, site).Allows(file)
}

// robotsOf reads a version's robots.txt for the host of a URL, once.
func (m *siteMap) robotsOf(ctx context.Context, v *fetch.Variant, u *url.URL) *discover.Robots {
	key := robotsKey{v, u.Host}
	if m.robots[key] != nil {
		return m.robots[key]
	}
	if ctx.Err() != nil {
		return &discover.Robots{} // no further page is requested
	}
	content, ok := m.readRobots(ctx, v, u)
	robots := discover.ParseRobots(content, fetch.UserAgent)
	switch {
	case m.options.IgnoreRobots:
		robots = &discover.Robots{Sitemaps: robots.Sitemaps}
	case v == m.canary: // stable's rules apply too
	case !ok && !m.ledger.firstPage().failsOnStable:
		robots = discover.DenyAll()
		m.ledger.note("no links were followed, because /robots.txt could not be read from %s", v.Name)
	case !robots.Allows(&url.URL{Path: inventedPath}):
		m.ledger.note("robots.txt forbids following links; allow the user agent %s there, or list pages in rehearse_paths", fetch.UserAgent)
	}
	m.robots[key] = robots
	return robots
}

func (m *siteMap) readRobots(ctx context.Context, v *fetch.Variant, site *url.URL) (content string, ok bool) {
	target := site.ResolveReference(&url.URL{Path: "/robots.txt"})
	if safepath.Excluded(target.Path, v.Settings.Exclude) {
		return "", false
	}
	for tries := 1; ; tries++ {
		got := m.getFile(ctx, v, target, "text/plain", discover.MaxRobots)
		if !got.Transient() || tries == fetch.BriefRetries {
			return string(got.Body), !got.Transient()
		}
		fetch.SleepUntil(ctx, time.Now().Add(fetch.RetryPause))
	}
}

func (m *siteMap) getFile(ctx context.Context, v *fetch.Variant, u *url.URL, mediaType string, limit int64) fetch.Response {
	endpoint := v.Endpoints[0]
	if v == m.stable {
		endpoint = m.baseline.endpoint()
	}
	return v.Get(ctx, endpoint, v.Locate(u), &fetch.Target{Page: &donav1.Page{MediaType: mediaType}}, limit)
}
