package rehearsal

import (
	"net/http"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/shape"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// An outcome is what the rehearsal concludes about a page.
type outcome int

const (
	untested outcome = iota
	works
	differs
	removed  // without being a difference
	deadLink // neither version has the page, but the canary links to it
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
	emptyPage         cause = "empty page"
	noBrowser         cause = "shows its content only in a browser"
	notOpened         cause = "over the browser's page limit"
	overLimit         cause = "over the page limit"
	excluded          cause = "excluded"
	mayAct            cause = "the URL suggests an action or has a token"
	confidential      cause = "linked with a listed query, which may be a key"
	markedNoFollow    cause = "marked nofollow"
	disallowed        cause = "forbidden by robots.txt"
	sparedStable      cause = "may be faulty, and was not requested from stable"
	// unconfirmed is a failure of the canary that could be neither proved nor explained. The
	// rehearsal cannot pass with one, unless the page is crawled.
	unconfirmed cause = "unconfirmed failure"
)

// A page is one URL, with what the rehearsal has found out about it.
type page struct {
	*fetch.Target

	outcome     outcome
	cause       cause       // if untested
	loss        *rules.Loss // if it differs, or is unconfirmed
	endpoint    string      // with the loss, if another endpoint works
	explanation string      // why its loss is an ordinary change
	absence     string      // how the canary responds, if the page is removed or missing

	stableShape shape.Shape           // of all its references
	fields      []*donav1.ShapeChange // if its loss is a changed shape

	matched  bool        // an endpoint of the canary responds like reference, even if with a login page
	accepted bool        // it matches only because a difference is accepted
	uneven   bool        // another endpoint does not
	approved *fetch.View // the canary's response, if it matches although its markup may not

	isAdded, isMissing bool // it is not found on stable, or on the canary
	failsOnStable      bool
	hasChanged         bool
	isHTML             bool
	awaitsBrowser      bool
	announced          bool
}

// hasListedQuery reports whether the user gave the page a query, which may be a key.
func (p *page) hasListedQuery() bool { return !p.IsLinked() && p.URL.RawQuery != "" }

// isRequired reports whether the user chose the page, as opposed to visitors.
func (p *page) isRequired() bool { return p.Listed || p.URL.Path == "/" }

// isPublic reports whether the path may be shown. That of any other page may be confidential.
func (p *page) isPublic() bool {
	served := p.Reference != nil && p.Reference.Succeeded()
	isKnown := p.isRequired() || p.IsLinked()
	return isKnown || served && !p.Reference.RequiresLogin()
}

// exactName is what accepted differences are matched with. It may be confidential.
func (p *page) exactName() string {
	return classify.ExactPage(classify.Route(http.MethodGet, discover.WithInnerRoute(p.URL).Path), classify.Query(p.URL.RawQuery))
}

// differences returns the names under which the page's loss is accepted.
func (p *page) differences() (names []string) {
	if p.loss.Symptom != classify.ChangedField {
		return []string{p.loss.Symptom + ":" + p.route()}
	}
	for _, c := range p.fields {
		names = append(names, shape.Difference(c, p.route()))
	}
	return names
}

// route is the name under which a difference is accepted.
func (p *page) route() string {
	route := classify.Route(http.MethodGet, discover.WithInnerRoute(p.URL).Path)
	if p.IsLinked() {
		return classify.Page(route, classify.Query(p.URL.RawQuery))
	}
	if p.isPublic() {
		return route
	}
	return classify.PrivateRoute(http.MethodGet, classify.Hash(route))
}
