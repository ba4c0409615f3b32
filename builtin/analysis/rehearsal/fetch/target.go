package fetch

import (
	"net/url"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A Target is a URL, with the way in which both variants open it.
type Target struct {
	*donav1.Page
	URL *url.URL

	Robots    *discover.Robots // set if the page was found through a link or a sitemap
	purpose   browser.Kind     // of an asset
	usesHEAD  bool             // it is requested without its body
	First     bool             // it is the site's first page
	Crawled   bool             // it is neither listed, remembered nor representative
	LoggedIn  bool             // it is opened with the test account
	Landing   bool             // it stands for the page that follows the login
	fromLogin bool             // that page cannot be opened again
	InBrowser bool
	// SendsOrigin adds each variant's own origin, because stable denies a request without one.
	SendsOrigin bool

	Reference *View // stable's latest response that the canary can be compared with
}

// IsLinked reports whether the page was found through a link or a sitemap.
func (p *Target) IsLinked() bool { return p.Robots != nil }

// ExpectedText makes the browser wait for late content, once a page is known to have some.
func (p *Target) ExpectedText() int {
	if p.Reference == nil || !p.Reference.IsRendered() {
		return markup.MinText / 4
	}
	return p.Reference.Shown.VisibleText.Length
}
