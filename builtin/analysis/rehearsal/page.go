package rehearsal

import (
	"net/http"
	"net/url"
	"slices"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	"github.com/dodona-project/dodona/internal/evidence/shape"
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
	notLoaded         cause = "did not load in the browser"
	overLimit         cause = "over the page limit"
	excluded          cause = "excluded"
	onlyLinked        cause = report.OnlyLinked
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
	link *discover.Link // through which it was found, or nil

	// Only ledger.settle sets these.
	outcome  outcome
	cause    cause       // if untested
	loss     *rules.Loss // if it differs, or is unconfirmed
	endpoint string      // with the loss, if another endpoint works
	absence  string      // how the canary responds, if the page is removed or missing

	explanation string                // why its loss is an ordinary change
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
	awaitsLink         bool // its loss counts only if a later page turns out to link to it
	isAlternative      bool // another page has the same URL, with another media type
	triedOrigin        bool
	isSuspect          bool // the crawl has seen a fault
	announced          bool
}

func newPage(target *fetch.Target) *page { return &page{Target: target, cause: noTime} }

// reopen prepares a page for a further probe. It keeps its outcome unless that probe finds another.
func (p *page) reopen() {
	p.matched = false
	if p.Crawled {
		p.Reference = nil
	}
}

// release frees what a decided page no longer needs. Of a crawl's thousands, only the status is kept.
func (p *page) release() {
	switch {
	case p.Crawled:
		p.Reference.Release()
		p.approved, p.stableShape = nil, shape.Shape{}
	case !p.awaitsBrowser:
		p.Reference.Shorten()
		p.approved.Shorten()
	}
}

func isDifferent(p *page) bool { return p.outcome == differs }

func isUnconfirmed(p *page) bool { return p.cause == unconfirmed && !p.Crawled }

// isLinkedOn reports whether a visitor of a version can reach the page through links or a sitemap.
func (p *page) isLinkedOn(version discover.Versions) bool {
	return p.link != nil && p.link.InUse&version != 0
}

// isBehindKey reports whether a page is listed with a secret, or is known only through such a page.
func (p *page) isBehindKey() bool {
	if !p.IsLinked() {
		return safepath.WithoutSecrets(p.URL.RequestURI()) != p.URL.RequestURI()
	}
	return p.link != nil && !p.link.Public
}

// mayQuote excludes the pages whose content may be confidential. A listed query may be a key.
func (p *page) mayQuote() bool {
	mayHaveKey := p.hasListedQuery() || p.isBehindKey()
	return p.isPublic() && !p.LoggedIn && !mayHaveKey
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

// isApproved reports whether a response is like one that the browser or an explanation has found to work.
func (p *page) isApproved(w *fetch.View) bool {
	return p.approved != nil && rules.Compare(rules.Pair{Stable: p.approved, Canary: w}) == nil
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
