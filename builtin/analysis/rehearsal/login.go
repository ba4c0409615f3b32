package rehearsal

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// workedUntilThen continues "it ... on v1" for a session that the canary has ended.
const workedUntilThen = "worked until then"

// A login compares the pages behind explore_login.
type login struct {
	*scope
	ledger       *ledger
	baseline     *baseline
	confirmation *confirmation

	problem string // why that was not possible
}

// compare covers the landing page and the listed pages with the test account. It follows
// no link, because those of a logged-in user often change something. Stable is always tried first.
func (l *login) compare(ctx context.Context) {
	defer l.stable.Session.End()
	defer l.canary.Session.End()
	settings := l.stable.Settings.Login
	problem := ""
	switch {
	case l.stable.Session.Refusals > 0:
	case l.explorer.Secret == "":
		problem = "it has no secret"
	case settings.Header != "":
		l.compareWithHeader(ctx)
	case l.explorer.Browser == nil:
		problem = "a login form requires a browser"
	default:
		problem = l.compareWithForm(ctx)
	}
	if l.stable.Session.Refusals > 0 {
		problem = l.stable.Name + " rejects the account"
	}
	if problem != "" {
		l.problem = rehearse.LoginFailed + problem
		l.ledger.add(note{text: l.problem, rank: aboutLogin})
	}
}

// loggedInPages returns the distinct pages that are on the site's main host, and not excluded.
func (l *login) loggedInPages(paths ...string) (pages []*page) {
	for _, text := range paths {
		u, err := l.site.Parse(text)
		if err != nil || !classify.SameHost(u, l.site) || safepath.Excluded(u.Path, l.stable.Settings.Exclude) {
			continue
		}
		if !slices.ContainsFunc(pages, func(p *page) bool { return *p.URL == *u }) {
			target := &fetch.Target{Page: &donav1.Page{Listed: true}, URL: u, LoggedIn: true, InBrowser: l.explorer.Browser != nil}
			pages = append(pages, newPage(target))
		}
	}
	return pages
}

// compareWithHeader sends the header to no further page once stable has denied one.
func (l *login) compareWithHeader(ctx context.Context) {
	var pages []*page
	paths := l.stable.Settings.LoginPaths
	if len(paths) == 0 {
		paths = []string{l.site.String()}
	}
	for _, p := range l.loggedInPages(paths...) {
		served, isDenied := l.representations(ctx, p)
		if isDenied {
			l.stable.Session.Refusals++
			break
		}
		pages = append(pages, served...)
	}
	at := slices.IndexFunc(pages, func(p *page) bool { return p.Reference != nil })
	// A secret that is valid only once must not look like a session that the canary has ended.
	if at >= 0 && l.stable.Session.Refusals == 0 && deniesAccount(l.baseline.view(ctx, pages[at])) {
		l.stable.Session.Refusals++
		return
	}
	l.confirmation.compareMore(ctx, pages...)
	if at >= 0 && l.stable.Session.Refusals == 0 && l.confirmation.mayPass() {
		l.verifySession(ctx, pages[at])
	}
}

// representations returns a page for each of JSON and HTML that stable serves to a token. An API may
// show a browser its documentation in place of the response, and a page may also be available as JSON.
func (l *login) representations(ctx context.Context, p *page) (served []*page, isDenied bool) {
	// A cookie is a browser's session, so its pages are requested as a browser would request them.
	hasToken := !strings.EqualFold(l.stable.Settings.Login.Header, "Cookie")
	if hasToken {
		p.MediaType = "application/json"
	}
	w := l.baseline.view(ctx, p)
	if deniesAccount(w) {
		return nil, true
	}
	if w.Succeeded() {
		p.Reference = w
	}
	if w.IsHTML() {
		p.MediaType = ""
	}
	if p.MediaType == "" {
		return []*page{p}, false
	}
	forBrowser := l.loggedInPages(p.URL.String())[0]
	asHTML := l.baseline.view(ctx, forBrowser)
	if !asHTML.IsHTML() || deniesAccount(asHTML) {
		return []*page{p}, false
	}
	forBrowser.Reference, forBrowser.isAlternative = asHTML, w.Succeeded()
	if !w.Succeeded() {
		return []*page{forBrowser}, false
	}
	return []*page{p, forBrowser}, false
}

// verifySession finds a canary that serves its pages, but ends the session that both versions share.
func (l *login) verifySession(ctx context.Context, p *page) {
	symptom := classify.Denied.String()
	isAccepted := func(other *page) bool {
		hasAcceptedLoss := other.accepted || other.cause == acceptedChange
		return other.LoggedIn && (hasAcceptedLoss || l.isAccepted(other, symptom))
	}
	if slices.ContainsFunc(l.ledger.pages, isAccepted) || !l.baseline.hasLostSession(ctx, p, l.baseline.view(ctx, p)) {
		return
	}
	found := &rules.Loss{Symptom: symptom, What: "ends the session of the test account", Stable: workedUntilThen}
	l.ledger.settle(p, observation{loss: found, isConfirmed: true})
}

func deniesAccount(w *fetch.View) bool {
	return w.RequiresLogin() || classify.Status(w.Status) == classify.Denied
}

// hasLostSession reports whether stable now denies the header with which it has served a page.
func (b *baseline) hasLostSession(ctx context.Context, p *page, stable *fetch.View) bool {
	usesHeader := p.LoggedIn && !b.stable.UsesForm(p.Target)
	worked := usesHeader && p.Reference != nil && p.Reference.Succeeded()
	if !worked || !deniesAccount(stable) || b.bansRehearsal(ctx, stable) {
		return false
	}
	fetch.SleepUntil(ctx, time.Now().Add(fetch.RetryPause)) // one denial may be a disturbance
	return deniesAccount(b.view(ctx, p))
}

func (l *login) compareWithForm(ctx context.Context) (problem string) {
	found := l.loggedInPages(l.stable.Settings.Login.Page)
	if len(found) == 0 {
		return "its page is excluded"
	}
	landing := found[0]
	landing.Landing = true
	l.stable.Session.Page, l.canary.Session.Page = landing.Target, landing.Target
	stable := l.baseline.view(ctx, landing)
	for tries := 1; tries < fetch.BriefRetries && stable.Transient(); tries++ {
		fetch.SleepUntil(ctx, l.stable.Session.Due)
		stable = l.baseline.view(ctx, landing)
	}
	switch shown := l.stable.Session.Result.Shown; {
	case !shown.Submitted && shown.Passwords > 0:
		return fmt.Sprintf("the form at %.120s on %s seems to create an account or to change a password", landing.URL.EscapedPath(), l.stable.Name)
	case !shown.Submitted:
		return fmt.Sprintf("%.120s has no password field on %s", landing.URL.EscapedPath(), l.stable.Name)
	case l.stable.Session.Tab == nil:
		return "logging in fails on " + l.stable.Name
	case stable.Succeeded():
		landing.Reference = stable
	}
	fetch.SleepUntil(ctx, l.began.Add(l.warmup)) // the canary gets only a few attempts
	l.confirmation.compareMore(ctx, landing)
	if l.confirmation.mayPass() && l.canary.Session.Tab != nil {
		l.confirmation.compareMore(ctx, l.loggedInPages(l.stable.Settings.LoginPaths...)...)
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

// redacted keeps only the kind of a loss that was seen behind the login, and an error status.
func redacted(p *page, w *fetch.View, found *rules.Loss) *rules.Loss {
	if !p.LoggedIn || found == nil || found == rules.NotSent {
		return found
	}
	what := "fails"
	if w.Err == nil && w.Status >= http.StatusBadRequest {
		what = fmt.Sprintf("fails with status %d", w.Status)
	}
	return &rules.Loss{Symptom: found.Symptom, What: cmp.Or(found.Private, privateReasons[found.Symptom], what), LostContent: found.LostContent}
}

// lacksLoginRequest reports whether the canary's login has a further step, which is not sent.
func lacksLoginRequest(old *fetch.Variant, canary *fetch.View) bool {
	stable := old.Session.Result.Shown
	if stable == nil || canary.Shown == nil || canary.Status != http.StatusUnauthorized {
		return false
	}
	return slices.ContainsFunc(canary.Shown.NotSent, func(f fetch.File) bool { return f.Kind == browser.Data && !f.Foreign && !stable.Withholds(f) })
}
