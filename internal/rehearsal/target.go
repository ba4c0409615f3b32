package rehearsal

import (
	"net/url"

	"github.com/dodona-project/dodona/internal/browser"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A pageTarget is a URL, with the way in which both variants open it.
type pageTarget struct {
	*donav1.Page
	url *url.URL

	robots    *discover.Robots // set if the page was found through a link or a sitemap
	purpose   browser.Kind     // of an asset
	first     bool             // it is the site's first page
	crawled   bool             // it is neither listed nor representative, so only its scripts are loaded
	loggedIn  bool             // it is opened with the test account
	landing   bool             // it stands for the page that follows the login
	fromLogin bool             // that page cannot be opened again
	inBrowser bool

	reference *view // stable's latest response that the canary can be compared with
}

func (p *pageTarget) isLinked() bool { return p.robots != nil }

// expectedText makes the browser wait for late content, once a page is known to have some.
func (p *pageTarget) expectedText() int {
	if p.reference == nil || !p.reference.isRendered() {
		return minText / 4
	}
	return p.reference.shown.text.length
}
