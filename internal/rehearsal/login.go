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
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/rules"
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
	defer r.stable.Session.End()
	defer r.canary.Session.End()
	login := r.stable.Settings.Login
	problem := ""
	switch {
	case r.stable.Session.Refusals > 0:
	case r.explorer.Secret == "":
		problem = "it has no secret"
	case login.Header != "":
		r.compareWithHeader(ctx)
	case r.explorer.Browser == nil:
		problem = "a login form requires a browser"
	default:
		problem = r.compareWithForm(ctx)
	}
	if r.stable.Session.Refusals > 0 {
		problem = r.stable.Name + " rejects the account"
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
		if err != nil || !classify.SameHost(u, r.site) || safepath.Excluded(u.Path, r.stable.Settings.Exclude) {
			continue
		}
		if !slices.ContainsFunc(pages, func(p *page) bool { return *p.URL == *u }) {
			target := &fetch.Target{Page: &donav1.Page{Listed: true}, URL: u, LoggedIn: true, InBrowser: r.explorer.Browser != nil}
			pages = append(pages, &page{Target: target, cause: noTime})
		}
	}
	return pages
}

// compareWithHeader sends the header to no further page once stable has denied one.
func (r *run) compareWithHeader(ctx context.Context) {
	var pages []*page
	paths := r.stable.Settings.LoginPaths
	if len(paths) == 0 {
		paths = []string{r.site.String()}
	}
	for _, p := range r.loggedInPages(paths...) {
		w := r.viewStable(ctx, p)
		if w.RequiresLogin() || classify.Status(w.Status) == classify.Denied {
			r.stable.Session.Refusals++
			break
		}
		if w.Succeeded() {
			p.Reference = w
		}
		pages = append(pages, p)
	}
	r.compareMore(ctx, pages...)
}

func (r *run) compareWithForm(ctx context.Context) (problem string) {
	found := r.loggedInPages(r.stable.Settings.Login.Page)
	if len(found) == 0 {
		return "its page is excluded"
	}
	landing := found[0]
	landing.Landing = true
	r.stable.Session.Page, r.canary.Session.Page = landing.Target, landing.Target
	stable := r.viewStable(ctx, landing)
	for tries := 1; tries < fetch.BriefRetries && stable.Transient(); tries++ {
		fetch.SleepUntil(ctx, r.stable.Session.Due)
		stable = r.viewStable(ctx, landing)
	}
	switch {
	case !r.stable.Session.Result.Shown.Submitted:
		return fmt.Sprintf("%.120s has no password field on %s", landing.URL.EscapedPath(), r.stable.Name)
	case r.stable.Session.Tab == nil:
		return "logging in fails on " + r.stable.Name
	case stable.Succeeded():
		landing.Reference = stable
	}
	fetch.SleepUntil(ctx, r.began.Add(r.warmup)) // the canary gets only a few attempts
	r.compareMore(ctx, landing)
	if r.mayPass() && r.canary.Session.Tab != nil {
		r.compareMore(ctx, r.loggedInPages(r.stable.Settings.LoginPaths...)...)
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
func withoutContent(found *rules.Loss, w *fetch.View) *rules.Loss {
	if found == nil || found == rules.NotSent {
		return found
	}
	what := "fails"
	if w.Err == nil && w.Status >= http.StatusBadRequest {
		what = fmt.Sprintf("fails with status %d", w.Status)
	}
	return &rules.Loss{Symptom: found.Symptom, What: cmp.Or(privateReasons[found.Symptom], what)}
}

// lacksLoginRequest reports whether the canary's login has a further step, which is not sent.
func (r *run) lacksLoginRequest(canary *fetch.View) bool {
	stable := r.stable.Session.Result.Shown
	if stable == nil || canary.Shown == nil || canary.Status != http.StatusUnauthorized {
		return false
	}
	return slices.ContainsFunc(canary.Shown.NotSent, func(f fetch.File) bool { return f.Kind == browser.Data && !f.Foreign && !stable.Withholds(f) })
}
