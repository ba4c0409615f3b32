package rehearsal

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/browser"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	"github.com/dodona-project/dodona/internal/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const loginFailed = "explore_login failed, because "

// LoginProblem returns the part of a passed rehearsal's detail that reports a failed login, or "".
func LoginProblem(detail string) string {
	_, notes, _ := strings.Cut(detail, "; note: ")
	first, _, _ := strings.Cut(notes, "; ")
	if !strings.HasPrefix(first, loginFailed) {
		return ""
	}
	return first
}

// compareLoggedIn compares the landing page and the listed pages with the test account. It follows
// no link, because those of a logged-in user often change something. Stable is always tried first.
func (r *run) compareLoggedIn(ctx context.Context) {
	defer r.stable.session.end()
	defer r.canary.session.end()
	login := r.stable.settings.Login
	problem := ""
	switch {
	case r.stable.session.refusals > 0:
	case r.explorer.Secret == "":
		problem = "it has no secret"
	case login.Header != "":
		r.compareWithHeader(ctx)
	case r.explorer.Browser == nil:
		problem = "a login form requires a browser"
	default:
		problem = r.compareWithForm(ctx)
	}
	if r.stable.session.refusals > 0 {
		problem = r.stable.name + " rejects the account"
	}
	if problem != "" {
		r.loginProblem = loginFailed + problem
		r.notes = slices.Insert(r.notes, 0, r.loginProblem) // first, so that the check's detail has it
	}
}

// loggedInPages returns the distinct pages that are on the site's main host, and not excluded.
func (r *run) loggedInPages(paths ...string) (pages []*page) {
	for _, text := range paths {
		u, err := r.site.Parse(text)
		if err != nil || !classify.SameHost(u, r.site) || safepath.Excluded(u.Path, r.stable.settings.Exclude) {
			continue
		}
		if !slices.ContainsFunc(pages, func(p *page) bool { return *p.url == *u }) {
			target := &pageTarget{Page: &donav1.Page{Listed: true}, url: u, loggedIn: true, inBrowser: r.explorer.Browser != nil}
			pages = append(pages, &page{pageTarget: target, cause: noTime})
		}
	}
	return pages
}

// compareWithHeader sends the header to no further page once stable has denied one.
func (r *run) compareWithHeader(ctx context.Context) {
	var pages []*page
	paths := r.stable.settings.LoginPaths
	if len(paths) == 0 {
		paths = []string{r.site.String()}
	}
	for _, p := range r.loggedInPages(paths...) {
		w := r.viewStable(ctx, p)
		if w.requiresLogin() || classify.Status(w.status) == classify.Denied {
			r.stable.session.refusals++
			break
		}
		if w.succeeded() {
			p.reference = w
		}
		pages = append(pages, p)
	}
	r.compareMore(ctx, pages...)
}

func (r *run) compareWithForm(ctx context.Context) (problem string) {
	found := r.loggedInPages(r.stable.settings.Login.Page)
	if len(found) == 0 {
		return "its page is excluded"
	}
	landing := found[0]
	landing.landing = true
	r.stable.session.page, r.canary.session.page = landing.pageTarget, landing.pageTarget
	stable := r.viewStable(ctx, landing)
	for tries := 1; tries < briefRetries && stable.transient(); tries++ {
		sleepUntil(ctx, r.stable.session.due)
		stable = r.viewStable(ctx, landing)
	}
	switch {
	case !r.stable.session.result.shown.Submitted:
		return fmt.Sprintf("%.120s has no password field on %s", landing.url.EscapedPath(), r.stable.name)
	case r.stable.session.tab == nil:
		return "logging in fails on " + r.stable.name
	case stable.succeeded():
		landing.reference = stable
	}
	sleepUntil(ctx, r.began.Add(r.warmup)) // the canary gets only a few attempts
	r.compareMore(ctx, landing)
	if r.mayPass() && r.canary.session.tab != nil {
		r.compareMore(ctx, r.loggedInPages(r.stable.settings.LoginPaths...)...)
	}
	return ""
}

// privateReasons describe a symptom without quoting anything.
var privateReasons = map[string]string{
	classify.Denied.String():       "rejects the test account",
	classify.NotFound.String():     "is not found",
	classify.Redirect.String():     "redirects elsewhere",
	classify.RedirectLoop.String(): "redirects in a loop",
	classify.Empty.String():        "has lost its content",
	classify.GraphQLError.String(): "returns GraphQL errors",
	comparison.LostAsset:           "has a file or an API call that fails",
	comparison.LostMediaType:       "returns another type of content",
	comparison.LostCORS:            "no longer allows other origins",
	comparison.NewException:        "throws an exception",
}

// withoutContent keeps only the kind of a loss that was seen behind the login, and an error status.
func withoutContent(found *loss, w *view) *loss {
	if found == nil || found == notSent {
		return found
	}
	what := "fails"
	if w.err == nil && w.status >= http.StatusBadRequest {
		what = fmt.Sprintf("fails with status %d", w.status)
	}
	return &loss{symptom: found.symptom, what: cmp.Or(privateReasons[found.symptom], what)}
}

// lacksLoginRequest reports whether the canary's login has a further step, which is not sent.
func (r *run) lacksLoginRequest(canary *view) bool {
	stable := r.stable.session.result.shown
	if stable == nil || canary.shown == nil || canary.status != http.StatusUnauthorized {
		return false
	}
	return slices.ContainsFunc(canary.shown.withheld, func(f file) bool { return f.Kind == browser.Data && !f.foreign && !stable.withholds(f) })
}
