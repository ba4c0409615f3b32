package rehearsal

import (
	"net/http"
	"testing"

	"github.com/dodona-project/dodona/internal/spec/explore"
)

func TestSitemapModeFollowsNoLink(t *testing.T) {
	inBothModes(t, "sitemap", func(t *testing.T, newTrial func(stable, canary site) *trial) {
		acts := func(_ http.ResponseWriter, r *http.Request) { t.Errorf("%s %s was requested", r.Method, r.URL) }
		tasks := func(guide http.HandlerFunc, links ...string) site {
			s := site{"/": document(filler + linksTo(links...)), "/sitemap.xml": sitemapOf("urlset", "/guide"), "/guide": guide}
			for _, link := range links {
				s[link] = acts
			}
			return s
		}
		guide := document("<p>Guide<p>" + filler)
		before := tasks(guide, "/tasks/1/done", "/notes/1/loeschen", "/once.pdf")

		healthy := newTrial(before, tasks(guide, "/tasks/2/done", "/notes/2/loeschen", "/once.pdf"))
		healthy.input.Explore = explore.Sitemap
		expect(t, healthy.run(t), pass, `no difference on 4 pages.* 4 pages: links are not followed \(if no link changes data, .*explore:? links`)

		broken := newTrial(before, tasks(status(500), "/tasks/1/done"))
		broken.input.Explore, broken.input.ExplorePages = explore.Sitemap, 40
		expect(t, broken.run(t), breach, `^GET /guide on v2 returns 500`, "failure:GET /guide")
	})
}
