package rehearsal

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
)

const (
	// sitemapTime limits the reading of one version's sitemaps.
	sitemapTime = 20 * time.Second
	// sitemapDepth puts the pages of a sitemap after those that the first page links to.
	sitemapDepth = 1
	// noSitemap names the source of the files of a directory.
	noSitemap = ""
)

// readSitemaps reads stable's only if both versions are crawled.
func (m *siteMap) readSitemaps(ctx context.Context) {
	if m.options.BothVersions {
		m.readSitemapsOf(ctx, m.stable, discover.Stable)
	}
	m.readSitemapsOf(ctx, m.canary, discover.Canary)
	m.addSitemap(noSitemap, discover.Stable, m.options.StableFiles)
	m.addSitemap(noSitemap, discover.Canary, m.options.CanaryFiles)
}

func (m *siteMap) readSitemapsOf(ctx context.Context, v *fetch.Variant, version discover.Versions) {
	var queue []string
	for _, p := range m.ledger.pages {
		isXML := strings.HasSuffix(strings.TrimSuffix(p.URL.Path, ".gz"), ".xml")
		if p.Listed && isXML && !p.LoggedIn {
			queue = append(queue, p.URL.RequestURI())
		}
	}
	robots := m.robotsOf(ctx, v, m.site)
	queue = append(queue, robots.Sitemaps...)
	if usual := m.site.ResolveReference(&url.URL{Path: "sitemap.xml"}); len(queue) == 0 && robots.Allows(usual) {
		queue = append(queue, usual.RequestURI())
	}
	var read []string
	for began := time.Now(); len(queue) > 0; queue = queue[1:] {
		target := discover.Resolve(m.site, queue[0])
		if target == nil || slices.Contains(read, target.RequestURI()) || safepath.Excluded(target.Path, v.Settings.Exclude) {
			continue
		}
		if len(read) == discover.MaxSitemaps || time.Since(began) > sitemapTime {
			m.frontier.Incomplete = true
			return
		}
		read = append(read, target.RequestURI())
		target.Scheme, target.Host = m.site.Scheme, m.site.Host
		got := m.getFile(ctx, v, target, "application/xml", discover.MaxSitemapSize)
		if got.Transient() {
			m.ledger.note("the sitemap %.120s on %s %s, so its pages are not known", target.EscapedPath(), v.Name, got.Describe())
			continue
		}
		sitemap := discover.ParseSitemap(got.Body)
		m.addSitemap(target.EscapedPath(), version, sitemap.Pages)
		m.frontier.Incomplete = m.frontier.Incomplete || sitemap.Truncated
		queue = append(queue, sitemap.Sitemaps[:min(len(sitemap.Sitemaps), discover.MaxSitemaps)]...)
	}
}

func (m *siteMap) addSitemap(name string, version discover.Versions, paths []string) {
	anchors := make([]discover.Anchor, len(paths))
	for i, path := range paths {
		anchors[i].Reference = path
	}
	from := discover.Source{
		Name: name, Site: m.site, URL: m.site, Versions: version, Depth: sitemapDepth,
		Sitemap: true, Directory: name == noSitemap, Compared: m.options.BothVersions,
	}
	m.frontier.Add(from, anchors)
}
