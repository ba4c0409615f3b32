package rehearsal

import (
	"net/http"
	"net/url"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// An outcome is what the rehearsal concludes about a page.
type outcome int

const (
	untested outcome = iota
	works
	differs
)

// A cause explains why a page is untested.
type cause string

const (
	noTime            cause = "no time left"
	endedEarly        cause = "the rehearsal ended first"
	loginRequired     cause = "login required"
	stableFails       cause = "fails on stable"
	stableUnreachable cause = "stable is unreachable"
	rateLimited       cause = "rate limited"
	notFollowed       cause = "redirect not followed"
	acceptedChange    cause = "accepted difference or status"
	notAPage          cause = "not a page of the site"
	withheld          cause = "requires a request that is not sent"
	// unconfirmed is a failure of the canary that could be neither proved nor explained. The
	// rehearsal cannot pass with one.
	unconfirmed cause = "unconfirmed failure"
)

// A page is one URL, with what the rehearsal has found out about it.
type page struct {
	*donav1.Page
	url *url.URL

	robots    *robots // set if the page was found through a link
	loggedIn  bool    // it is opened with the test account
	landing   bool    // it stands for the page that follows the login
	fromLogin bool    // that page cannot be opened again
	inBrowser bool

	outcome  outcome
	cause    cause  // if untested
	loss     *loss  // if it differs, or is unconfirmed
	endpoint string // with the loss, if another endpoint works

	reference *view // stable's latest response that the canary can be compared with
	matched   bool  // an endpoint of the canary responds like reference, even if with a login page
	accepted  bool  // it matches only because a difference is accepted
	uneven    bool  // another endpoint does not
	approved  *view // the canary's response, if the browser has found that it matches
}

// isRequired reports whether the user chose the page, as opposed to visitors.
func (p *page) isRequired() bool { return p.Listed || p.url.Path == "/" }

func (p *page) isLinked() bool { return p.robots != nil }

// isPublic reports whether the path may be shown. That of any other page may be confidential.
func (p *page) isPublic() bool {
	served := p.reference != nil && p.reference.succeeded()
	isKnown := p.isRequired() || p.isLinked()
	return isKnown || served && !p.reference.requiresLogin()
}

// exactName is what accepted differences are matched with. It may be confidential.
func (p *page) exactName() string {
	return classify.ExactPage(classify.Route(http.MethodGet, withInnerRoute(p.url).Path), classify.Query(p.url.RawQuery))
}

// route is the name under which a difference is accepted.
func (p *page) route() string {
	route := classify.Route(http.MethodGet, withInnerRoute(p.url).Path)
	if p.isLinked() {
		return classify.Page(route, classify.Query(p.url.RawQuery))
	}
	if p.isPublic() {
		return route
	}
	return classify.PrivateRoute(http.MethodGet, classify.Hash(route))
}
