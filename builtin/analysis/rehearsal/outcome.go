package rehearsal

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// An observation is the last thing that a run has found out about a page. Stable's view is the
// page's reference, which is nil if a rollout's crawl had no reason to request it.
type observation struct {
	canary   *fetch.View // set if the comparison has ended without a loss, or with a removal
	endpoint string

	loss        *rules.Loss
	isConfirmed bool  // the loss is
	obstacle    cause // that has prevented the comparison, or the confirmation of the loss

	isReplaced bool // by a page with another ID
	isDeadLink bool // the whole crawl has shown that only the canary links to it
}

// A verdict is a page's outcome, with its explanation.
type verdict struct {
	outcome outcome
	cause   cause
	absence string
	matched bool
}

// settle gives a page its outcome, and reports whether the canary serves it as stable does. The
// result of another endpoint remains valid if this one could not be compared.
func (l *ledger) settle(p *page, o observation) (matched bool) {
	v := l.verdictOn(p, o)
	isSkipped := v.outcome == untested && !v.matched && o.loss == nil
	if isSkipped && p.matched {
		p.uneven = true
		l.note("GET %s was not compared on %s: %s", l.nameOf(p), o.endpoint, v.cause)
		return false
	}
	if o.loss != nil && o.canary == nil {
		p.loss = o.loss
		if p.matched && len(l.canary.Endpoints) > 1 {
			p.endpoint = o.endpoint
		}
	}
	if v.outcome == differs && p.outcome != differs {
		l.differences++
	}
	if o.canary != nil {
		p.isMissing = isDead(o.canary)
		p.absence = cmp.Or(v.absence, o.canary.Describe())
	}
	p.outcome, p.cause, p.matched = v.outcome, v.cause, p.matched || v.matched
	return v.matched
}

// verdictOn has every way to an outcome.
func (l *ledger) verdictOn(p *page, o observation) verdict {
	stable, canary := p.Reference, o.canary
	switch {
	case o.isConfirmed:
		return verdict{outcome: differs}
	case o.obstacle != "":
		return verdict{cause: o.obstacle}
	case o.isDeadLink:
		return verdict{outcome: deadLink}
	case o.isReplaced:
		return verdict{outcome: removed, absence: "is replaced by a page with another ID"}
	case o.loss != nil && canary.Succeeded():
		return verdict{outcome: removed, absence: o.loss.What}
	case o.loss != nil:
		return verdict{outcome: removed}
	}
	workedBefore := stable != nil && stable.Succeeded()
	isComparable := workedBefore || p.Crawled || stable == nil
	switch {
	case workedBefore && rules.NewRefresh(stable, canary) != nil:
		to := canary.Unfollowed
		if classify.SameHost(to, stable.URL) || classify.SameHost(to, canary.URL) {
			return verdict{cause: notFollowed}
		}
		return verdict{outcome: removed, absence: fmt.Sprintf("redirects to %.100s", to.Scheme+"://"+to.Host)}
	case canary.Succeeded() && isComparable:
		if why := l.unseenCause(p, canary); why != "" {
			return verdict{cause: why, matched: true}
		}
		return verdict{outcome: works, matched: true}
	case workedBefore && rules.HasMovedAway(canary):
		return verdict{outcome: removed}
	case workedBefore && canary.Redirect != nil:
		return verdict{cause: notFollowed}
	case workedBefore:
		return verdict{cause: acceptedChange}
	case stable != nil && stable.Symptom != classify.NotFound:
		return verdict{cause: causeOf(stable)}
	case stable == nil && causeOf(canary) == stableFails:
		return verdict{cause: sparedStable}
	}
	return verdict{cause: causeOf(canary)}
}

// causeOf explains a response that has no content.
func causeOf(w *fetch.View) cause {
	switch {
	case w.RateLimited():
		return rateLimited
	case w.RequiresLogin():
		return loginRequired
	case w.Redirect != nil:
		return notFollowed
	case w.Excused:
		return acceptedChange
	}
	return stableFails
}

// unseenCause returns why a response without a loss does not show that the page works, or "".
func (l *ledger) unseenCause(p *page, canary *fetch.View) cause {
	needsBrowser := canary.IsShell() || discover.HasInnerRoute(p.URL)
	switch {
	case leadsToLogin(p, canary), l.repeatsLoginForm(p, canary):
		return loginRequired
	case !l.explorer.Explores:
		return ""
	case needsBrowser && canary.FailedToLoad():
		return notLoaded
	case canary.IsRendered() && canary.Shown.Lacks != "":
		return withheld
	case canary.IsEmpty():
		return emptyPage
	case canary.IsRendered(), !needsBrowser:
		return ""
	case l.explorer.Browser == nil:
		return noBrowser
	}
	return notOpened
}

// leadsToLogin does not trust the name of a linked page's target alone. One such as /docs/installation
// has neither a form nor a return address.
func leadsToLogin(p *page, canary *fetch.View) bool {
	w := canary
	if p.Reference != nil && p.Reference.Succeeded() {
		w = p.Reference
	}
	mayRenderForm := w.HasScripts && w.Text.Length < markup.MinText
	showsPassword := w.IsRendered() && w.Shown.Password
	hasForm := w.Inputs > 0 || mayRenderForm || showsPassword
	isCredible := !p.IsLinked() || hasForm || w.URL.RawQuery != ""
	return isCredible && w.LeadsToLogin()
}

// repeatsLoginForm recognizes an application that shows the first page's form under every URL.
func (l *ledger) repeatsLoginForm(p *page, canary *fetch.View) bool {
	if !canary.HasLoginForm || p.First || p.Landing {
		return false
	}
	first, own := l.firstPage().Reference, cmp.Or(p.Reference, canary)
	isSameForm := first != nil && first.HasLoginForm && first.Text.Hash == own.Text.Hash
	return isSameForm && !classify.IsEntryPage(p.URL)
}

// rejections are the symptoms of a path that was blocked or removed on purpose.
var rejections = []classify.Symptom{classify.NotFound, classify.Denied, classify.ClientError, classify.Redirect}

// isRemoval is the one rule that depends on how a page was found. A page that is removed along with its
// links fails a version if it is listed, remembered or representative, and otherwise is only reported.
// A site may serve anything for a removed page, except a server error.
func isRemoval(p *page, found *rules.Loss) bool {
	if !p.Crawled || p.isLinkedOn(discover.Canary) || !p.Reference.Succeeded() {
		return false
	}
	symptom := classify.ParseSymptom(found.Symptom)
	isRejected := slices.Contains(rejections, symptom) || symptom == classify.RedirectLoop
	return isRejected || p.isLinkedOn(discover.Stable) && symptom != classify.Failure
}

func isDead(w *fetch.View) bool {
	return w.Symptom == classify.NotFound || w.Symptom == classify.RedirectLoop
}

// isApplicationError distinguishes a failing page from an outage.
func isApplicationError(w *fetch.View) bool { return w.Status == http.StatusInternalServerError }
