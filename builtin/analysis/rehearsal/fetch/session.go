package fetch

import (
	"context"
	"math"
	"net/http"
	"net/url"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

const (
	// Few attempts keep the account from being locked. Stable's first refusal is final.
	maxLogins         = 12
	maxCanaryRefusals = 2
	loginPause        = 8 * time.Second
	// maxLoginWrites applies to a login whose requests do not show the password, such as a hashed one.
	maxLoginWrites = 3
)

// A Session is the test account's tab on one endpoint of a variant.
type Session struct {
	Page *Target // with the form
	peer *Session
	form markup.Text // of that page

	Tab     browser.Tab // nil unless logged in
	Result  *View       // of the latest login
	landing *url.URL    // nil if that result cannot be requested again
	at, Due time.Time   // of the latest login, and of the next one after a failure

	logins, Refusals int
	renewalIsFutile  bool
}

// End closes the session's tab.
func (s *Session) End() {
	if s.Tab != nil {
		s.Tab.Close()
		s.Tab = nil
	}
}

// UsesForm reports whether a page is opened in the session of a login form.
func (v *Variant) UsesForm(p *Target) bool { return p.LoggedIn && v.Settings.Login.GetPage() != "" }

// viewInSession opens a page as the test account. If that cannot log in, it returns why.
func (v *Variant) viewInSession(ctx context.Context, endpoint string, p *Target) *View {
	s := &v.Session
	// Only a new login on stable confirms that logging in fails on the canary alone.
	confirmsLogin := v.isStable && s.peer.Tab == nil && s.peer.at.After(s.at)
	repeatsLogin := p.Reference != nil && (s.landing == nil || p.fromLogin)
	needsNewLogin := p.Landing && (confirmsLogin || repeatsLogin)
	if s.Tab == nil || needsNewLogin {
		v.logIn(ctx, endpoint)
	}
	w := v.openInSession(ctx, p)
	// Some applications end a user's session at the next login.
	mayBeDisplaced := s.Tab != nil && s.peer.at.After(s.at) && !s.renewalIsFutile
	if mayBeDisplaced && v.showsLogin(w) {
		v.logIn(ctx, endpoint)
		w = v.openInSession(ctx, p)
		s.renewalIsFutile = v.showsLogin(w)
	}
	if !v.showsLogin(w) {
		return w
	}
	// If stable's session does not survive a reload either, compare what the login itself shows.
	if p.Landing && p.Reference == nil {
		p.fromLogin = true
		return s.Result
	}
	w.Status, w.Symptom = http.StatusUnauthorized, classify.Denied
	return w
}

func (v *Variant) openInSession(ctx context.Context, p *Target) *View {
	s := &v.Session
	target := v.Locate(p.URL)
	if p.Landing {
		target = s.landing
	}
	if s.Tab == nil || target == nil || p.fromLogin {
		return s.Result
	}
	visit := browser.Visit{MinText: p.ExpectedText()}
	if v.isStable && p.Reference != nil { // a confirmation, as in renderReference
		visit.MinText = math.MaxInt
	}
	w := viewOf(v.open(ctx, s.Tab, v.newRelay(s.Result.Endpoint, p, target), visit))
	if w.Shown.Crash != "" || w.Unreachable() {
		s.End()
	}
	return w
}

// viewOf returns the view of a page that only the browser has requested.
func viewOf(shown *Rendering) *View {
	w := *shown.Document
	w.Shown, w.Assets, w.inSession = shown, nil, true // without the tab's cookies, its files could be denied
	w.Loaded.Latency = shown.Took
	return &w
}

// showsLogin reports whether a page treats the test account as logged out. A page of settings may
// have a password field too, but is not mostly the login page.
func (v *Variant) showsLogin(w *View) bool {
	if w.Status == http.StatusUnauthorized {
		return true
	}
	if w.Shown == nil || w.Transient() {
		return false
	}
	leadsToLogin := w.Shown.IsEntryPage() && !classify.IsEntryPage(discover.WithInnerRoute(w.Requested))
	return leadsToLogin || w.Shown.Password && v.Session.form.IsMostlyIn(w.Shown.VisibleText)
}

// logIn replaces the session's tab and result, unless it is too early or too often for that.
func (v *Variant) logIn(ctx context.Context, endpoint string) {
	s := &v.Session
	s.End()
	isFinal := s.Refusals >= maxCanaryRefusals || s.Refusals > 0 && v.isStable
	switch {
	case isFinal, time.Now().Before(s.Due):
		return
	case s.logins >= maxLogins, s.peer.Refusals > 0 && !v.isStable:
		if s.Result.Succeeded() { // the remaining pages are untested
			s.Result = &View{Response: s.Result.Response}
			v.setStatus(&s.Result.Response, http.StatusTooManyRequests)
		}
		return
	}
	s.logins++
	s.Tab = v.newTab(ctx)
	via := v.newRelay(endpoint, s.Page, v.Locate(s.Page.URL))
	account := &browser.Login{User: v.Settings.Login.User, Password: v.explorer.Secret}
	w := viewOf(v.open(ctx, s.Tab, via, browser.Visit{Login: account, MinText: markup.MinText / 4}))
	s.Result, s.at, s.form = w, time.Now(), markup.TextOf(w.Shown.FormText)
	s.landing = w.Shown.url
	if via.posted || !v.mayFollow(s.Page, via.start, s.landing) {
		s.landing = nil
	}
	isStuck := !w.Shown.Submitted || w.Shown.IsEntryPage() || v.showsLogin(w)
	if w.Succeeded() && w.Shown.Crash == "" && !isStuck {
		return
	}
	s.End()
	s.Due = s.at.Add(loginPause)
	// A script may have sent the form, and left the page in place.
	if w.Succeeded() && via.loginStatus >= http.StatusTooManyRequests {
		v.setStatus(&w.Response, via.loginStatus)
	}
	isOutage := w.Err != nil || w.Status >= http.StatusInternalServerError || w.Shown.Crash != ""
	if isOutage {
		return
	}
	if w.Shown.Submitted {
		s.Refusals++
	}
	if w.Succeeded() || classify.IsInstaller(w.Destination()) {
		w.Status, w.Symptom, w.Redirect = http.StatusUnauthorized, classify.Denied, nil
	}
}

// mayLogIn allows the writes from the submission of the form up to the one with the password.
func (y *relay) mayLogIn(r *browser.Request) bool {
	y.mu.Lock()
	defer y.mu.Unlock()
	isRedirected := r.Kind == browser.Document && y.document.Status/100 == 3
	isOver := y.loginWrites >= maxLoginWrites && !isRedirected
	// An installer asks for a name and a password too, and would make the account its administrator.
	installs := (classify.IsInstaller(y.document.URL) || classify.IsInstaller(r.URL)) && !classify.IsInstaller(y.start)
	if !r.AfterSubmit || isOver || installs {
		return false
	}
	y.loginWrites++
	if y.variant.explorer.hasSecret(string(r.Body)) {
		y.loginWrites = maxLoginWrites
	}
	return true
}
