package rehearsal

import (
	"context"
	"math"
	"net/http"
	"net/url"
	"time"

	"github.com/dodona-project/dodona/internal/browser"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
)

const (
	// Few attempts keep the account from being locked. Stable's first refusal is final.
	maxLogins         = 12
	maxCanaryRefusals = 2
	loginPause        = 8 * time.Second
	// maxLoginWrites applies to a login whose requests do not show the password, such as a hashed one.
	maxLoginWrites = 3
)

// A session is the test account's tab on one endpoint of a variant.
type session struct {
	page *pageTarget // with the form
	peer *session
	form text // of that page

	tab     browser.Tab // nil unless logged in
	result  *view       // of the latest login
	landing *url.URL    // nil if that result cannot be requested again
	at, due time.Time   // of the latest login, and of the next one after a failure

	logins, refusals int
	renewalIsFutile  bool
}

func (s *session) end() {
	if s.tab != nil {
		s.tab.Close()
		s.tab = nil
	}
}

func (v *variant) usesForm(p *pageTarget) bool { return p.loggedIn && v.settings.Login.GetPage() != "" }

// viewInSession opens a page as the test account. If that cannot log in, it returns why.
func (v *variant) viewInSession(ctx context.Context, endpoint string, p *pageTarget) *view {
	s := &v.session
	// Only a new login on stable confirms that logging in fails on the canary alone.
	confirmsLogin := v.isStable && s.peer.tab == nil && s.peer.at.After(s.at)
	repeatsLogin := p.reference != nil && (s.landing == nil || p.fromLogin)
	needsNewLogin := p.landing && (confirmsLogin || repeatsLogin)
	if s.tab == nil || needsNewLogin {
		v.logIn(ctx, endpoint)
	}
	w := v.openInSession(ctx, p)
	// Some applications end a user's session at the next login.
	mayBeDisplaced := s.tab != nil && s.peer.at.After(s.at) && !s.renewalIsFutile
	if mayBeDisplaced && v.showsLogin(w) {
		v.logIn(ctx, endpoint)
		w = v.openInSession(ctx, p)
		s.renewalIsFutile = v.showsLogin(w)
	}
	if !v.showsLogin(w) {
		return w
	}
	// If stable's session does not survive a reload either, compare what the login itself shows.
	if p.landing && p.reference == nil {
		p.fromLogin = true
		return s.result
	}
	w.status, w.symptom = http.StatusUnauthorized, classify.Denied
	return w
}

func (v *variant) openInSession(ctx context.Context, p *pageTarget) *view {
	s := &v.session
	target := v.locate(p.url)
	if p.landing {
		target = s.landing
	}
	if s.tab == nil || target == nil || p.fromLogin {
		return s.result
	}
	visit := browser.Visit{MinText: p.expectedText()}
	if v.isStable && p.reference != nil { // a confirmation, as in renderReference
		visit.MinText = math.MaxInt
	}
	w := viewOf(v.open(ctx, s.tab, v.newRelay(s.result.endpoint, p, target), visit))
	if w.shown.Crash != "" || w.unreachable() {
		s.end()
	}
	return w
}

// viewOf returns the view of a page that only the browser has requested.
func viewOf(shown *rendering) *view {
	w := *shown.document
	w.shown, w.assets, w.images = shown, nil, nil // without the tab's cookies, those could be denied
	w.loaded.latency = shown.Took
	return &w
}

// showsLogin reports whether a page treats the test account as logged out. A page of settings may
// have a password field too, but is not mostly the login page.
func (v *variant) showsLogin(w *view) bool {
	if w.status == http.StatusUnauthorized {
		return true
	}
	if w.shown == nil || w.transient() {
		return false
	}
	leadsToLogin := w.shown.isEntryPage() && !classify.IsEntryPage(discover.WithInnerRoute(w.requested))
	return leadsToLogin || w.shown.Password && v.session.form.isMostlyIn(w.shown.text)
}

// logIn replaces the session's tab and result, unless it is too early or too often for that.
func (v *variant) logIn(ctx context.Context, endpoint string) {
	s := &v.session
	s.end()
	isFinal := s.refusals >= maxCanaryRefusals || s.refusals > 0 && v.isStable
	switch {
	case isFinal, time.Now().Before(s.due):
		return
	case s.logins >= maxLogins, s.peer.refusals > 0 && !v.isStable:
		if s.result.succeeded() { // the remaining pages are untested
			s.result = &view{response: s.result.response}
			v.setStatus(&s.result.response, http.StatusTooManyRequests)
		}
		return
	}
	s.logins++
	s.tab = v.newTab(ctx)
	via := v.newRelay(endpoint, s.page, v.locate(s.page.url))
	account := &browser.Login{User: v.settings.Login.User, Password: v.explorer.Secret}
	w := viewOf(v.open(ctx, s.tab, via, browser.Visit{Login: account, MinText: minText / 4}))
	s.result, s.at, s.form = w, time.Now(), textOf(w.shown.FormText)
	s.landing = w.shown.url
	if via.posted || !v.mayFollow(s.page, via.start, s.landing) {
		s.landing = nil
	}
	isStuck := !w.shown.Submitted || w.shown.isEntryPage() || v.showsLogin(w)
	if w.succeeded() && w.shown.Crash == "" && !isStuck {
		return
	}
	s.end()
	s.due = s.at.Add(loginPause)
	// A script may have sent the form, and left the page in place.
	if w.succeeded() && via.loginStatus >= http.StatusTooManyRequests {
		v.setStatus(&w.response, via.loginStatus)
	}
	isOutage := w.err != nil || w.status >= http.StatusInternalServerError || w.shown.Crash != ""
	if isOutage {
		return
	}
	if w.shown.Submitted {
		s.refusals++
	}
	if w.succeeded() || classify.IsInstaller(w.destination()) {
		w.status, w.symptom, w.redirect = http.StatusUnauthorized, classify.Denied, nil
	}
}

// mayLogIn allows the writes from the submission of the form up to the one with the password.
func (y *relay) mayLogIn(r *browser.Request) bool {
	y.mu.Lock()
	defer y.mu.Unlock()
	isRedirected := r.Kind == browser.Document && y.document.status/100 == 3
	isOver := y.loginWrites >= maxLoginWrites && !isRedirected
	// An installer asks for a name and a password too, and would make the account its administrator.
	installs := (classify.IsInstaller(y.document.url) || classify.IsInstaller(r.URL)) && !classify.IsInstaller(y.start)
	if !r.AfterSubmit || isOver || installs {
		return false
	}
	y.loginWrites++
	if y.variant.explorer.hasSecret(string(r.Body)) {
		y.loginWrites = maxLoginWrites
	}
	return true
}
