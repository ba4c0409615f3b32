package rehearsal

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
)

// maxExamples is how many pages a gap in the coverage names.
const maxExamples = 100

// A remedy is the way to include some pages, for a rollout and for dona compare.
type remedy struct{ rollout, command string }

func (r remedy) in(o Options) string {
	if o.BothVersions {
		return r.command
	}
	return r.rollout
}

// sitemapRemedy continues the remedy for mayAct.
var sitemapRemedy = remedy{"; those that the sitemap already has require rehearse_paths", "; those that the sitemap already has require --path"}

var remedies = map[cause]remedy{
	overLimit:      {"raise explore_pages", "raise --pages"},
	noTime:         {"exclude slow pages with rehearse_exclude", "leave out slow pages with --exclude"},
	endedEarly:     {"fix or accept the differences", "fix or accept the differences"},
	excluded:       {"remove the path from rehearse_exclude", "remove the path from --exclude or rehearse_exclude"},
	onlyLinked:     {"if no link changes data, use explore: links", "if no link changes data, add --explore links or --explore browser"},
	mayAct:         {"list safe ones in the sitemap or in rehearse_paths", "list safe ones in the sitemap or with --path"},
	markedNoFollow: {"list safe ones in the sitemap or in rehearse_paths", "list safe ones with --path, or add --ignore-robots if a whole page has it"},
	disallowed:     {"allow " + fetch.UserAgent + " there", "add --ignore-robots"},
	loginRequired:  {"set explore_login, and list them in rehearse_paths", "set explore_login in a --file, and list them with --path"},
	notFollowed:    {"list the target in rehearse_paths", "list the target with --path, or name the public site with --site"},
	rateLimited:    {"exempt " + fetch.ClientAddress + " from the limit", "exempt this client from the limit"},
	emptyPage:      {"list pages that have content in rehearse_paths", "check the host name that the application expects, and set it with --site"},
	noBrowser:      {"use explore: browser", "install Chromium, and use --explore browser"},
	notOpened:      {"list them in rehearse_paths", "list them with --path"},
	notLoaded:      {"check the load on the host and on both versions", "repeat the command on a less busy machine"},
	confidential:   {"list them in rehearse_paths", "list them with --path"},
	sparedStable:   {"run dona compare", ""},
	withheld:       {"list their API in rehearse_paths, if it accepts GET", "list their API with --path, if it accepts GET"},
}

// measureCoverage accounts for every known page. It sends no request.
func (s *summary) measureCoverage() (c report.Coverage) {
	c.Skipped, c.Incomplete = []report.Gap{}, s.siteMap.frontier.Incomplete
	for _, p := range s.ledger.pages {
		switch {
		case p.isAlternative:
		case p.outcome != untested:
			c.Known++
			c.Compared++
		case !s.ledger.isUntested(p):
		case p.isPublic():
			s.addGap(&c, p.cause, s.ledger.nameOf(p))
		default:
			s.addGap(&c, p.cause, "")
		}
	}
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	s.siteMap.markTaken()
	for _, link := range s.siteMap.frontier.Links {
		if link.Taken {
			continue
		}
		name := fmt.Sprintf("%s%.120s", s.ledger.hostOf(link.URL), safepath.WithoutSecrets(discover.LocalName(link.URL)))
		wasFoundDead := func(dead report.DeadLink) bool { return dead.Link == discover.LocalName(link.URL) }
		if slices.ContainsFunc(s.findings.comparer.links.dead, wasFoundDead) { // a sample has reached beyond the crawl
			c.Known++
			c.Compared++
			continue
		}
		if !link.Public {
			name = ""
		}
		why := cmp.Or(s.siteMap.skipCause(ended, link), s.crawl.ended)
		gap := s.addGap(&c, why, name)
		if why == mayAct && link.InSitemap {
			gap.Remedy = remedies[why].in(s.options) + sitemapRemedy.in(s.options)
		}
	}
	return c
}

func (s *summary) addGap(c *report.Coverage, why cause, name string) *report.Gap {
	at := slices.IndexFunc(c.Skipped, func(g report.Gap) bool { return g.Cause == string(why) })
	if at < 0 {
		advice := remedies[why].in(s.options)
		if why == noTime && s.isPastCrawlTime() {
			advice += ", or set --pages, which allows more time"
		}
		at = len(c.Skipped)
		c.Skipped = append(c.Skipped, report.Gap{Cause: string(why), Remedy: advice, Examples: []string{}})
	}
	gap := &c.Skipped[at]
	c.Known++
	gap.Count++
	if name != "" && len(gap.Examples) < maxExamples && !slices.Contains(gap.Examples, name) {
		gap.Examples = append(gap.Examples, name)
	}
	return gap
}

// otherSite returns an origin that has more links than a site with very few, and so may be its name.
func (s *summary) otherSite() (origin string) {
	most := len(s.siteMap.frontier.Links)
	if most > discover.MaxOfKind {
		return ""
	}
	for _, other := range slices.Sorted(maps.Keys(s.siteMap.frontier.OtherSites)) {
		if links := s.siteMap.frontier.OtherSites[other]; links > most {
			origin, most = other, links
		}
	}
	return origin
}
