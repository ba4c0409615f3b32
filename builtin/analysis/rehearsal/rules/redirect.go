package rules

import (
	"net/url"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// HasMoved reports whether the canary leads a visitor to another page than stable does.
func HasMoved(stable, canary *fetch.View) bool {
	if canary.Destination() == canary.Requested {
		return false
	}
	// The first page may send each visitor to a URL with a new ID.
	redirectsToo := DestinationKey(stable.Destination()) != DestinationKey(stable.Requested)
	if redirectsToo && discover.DifferOnlyInIDs(stable.Destination(), canary.Destination()) {
		return false
	}
	to := DestinationKey(canary.Destination())
	return to != DestinationKey(canary.Requested) && to != DestinationKey(stable.Destination())
}

// HasMovedAway reports whether a linked page has moved to another public site for good. A wrong host
// name in a configuration shows on the listed pages too.
func HasMovedAway(canary *fetch.View) bool {
	isElsewhere := canary.RedirectKind() == classify.ToOtherSite && !classify.SameHost(canary.Requested, canary.Destination())
	return canary.Linked && canary.Permanent && isElsewhere
}

// NewRefresh returns where only the canary's page sends a visitor, if that could not be requested. Like
// such a redirect, it is no loss, unless a listed page leaves the site.
func NewRefresh(stable, canary *fetch.View) *url.URL {
	to := canary.Unfollowed
	if to == nil || stable.Unfollowed != nil {
		return nil
	}
	mayMoveAway := canary.Linked && !classify.IsLocal(to)
	if mayMoveAway || classify.SameHost(canary.URL, to) || classify.SameHost(stable.URL, to) {
		return to
	}
	return nil
}

// NewDestination identifies the page to which only the canary redirects, or is "". If many routes
// get the same one, that is an error page. A page that was merged into it has kept its text.
func NewDestination(p Pair) string {
	canary := p.Canary
	arrives := canary.Succeeded() || canary.Redirect != nil
	staysOnSite := arrives && canary.RedirectKind() == classify.WithinSite
	if !staysOnSite || canary.ExcusedRedirect || !HasMoved(p.Stable, canary) {
		return ""
	}
	if canary.Explored && keepsOwnText(p) {
		return ""
	}
	return DestinationKey(canary.Destination())
}

func lostToOnePage(p Pair) *Loss {
	if !p.SharesDestination {
		return nil
	}
	return &Loss{Symptom: classify.Redirect.String(), What: p.Canary.DescribeRedirect() + ", as other routes do"}
}

// DestinationKey ignores a final slash, and parameters that are a return address.
func DestinationKey(u *url.URL) string {
	query := u.Query()
	for key, values := range query {
		if strings.HasPrefix(values[0], "/") || strings.Contains(values[0], "://") {
			query.Del(key)
		}
	}
	return strings.TrimSuffix(u.Path, "/") + "?" + query.Encode()
}

func lostToEntryPage(stable, canary *fetch.View) *Loss {
	isNew := classify.IsEntryPage(canary.URL) && !classify.IsEntryPage(stable.URL)
	if stable.Explored { // an installer may also replace a login page
		isNew = isNew || classify.IsInstaller(canary.URL) && !classify.IsInstaller(stable.URL)
	}
	hadForm := stable.HasLoginForm || stable.RequiresLogin() || classify.IsEntryPage(stable.URL)
	if canary.ComparesContent() && !canary.IsRendered() && !hadForm {
		replacesContent := canary.EndsAtLoginForm() && HasMoved(stable, canary) && !stable.Text.IsIn(canary.Text)
		isNew = isNew || replacesContent
	}
	if canary.ExcusedRedirect || !isNew || movedToOrdinaryPage(stable, canary) {
		return nil
	}
	return &Loss{Symptom: classify.Redirect.String(), What: canary.DescribeRedirect()}
}

// movedToOrdinaryPage tells a page such as /docs/installation from an installer or a login page by its
// content: it asks for no input, has no return address, and has moved for good, or keeps the old
// page's text, or its section and navigation.
func movedToOrdinaryPage(stable, canary *fetch.View) bool {
	isInnerPage := stable.Requested.Path != "/" && !classify.IsEntryPage(stable.URL) && HasMoved(stable, canary)
	showsPassword := canary.IsRendered() && canary.Shown.Password
	asksForInput := canary.Inputs > stable.Inputs || canary.URL.RawQuery != "" || showsPassword
	hasText := showsText(canary) && ShrunkText(stable.Text, canary.Text) == nil
	if !isInnerPage || asksForInput || !hasText {
		return false
	}
	if canary.Permanent { // an application does not send its visitors to an installer for good
		return true
	}
	before, after := stable.LinkNames(), canary.LinkNames()
	kept := 0
	for name := range before {
		if after[name] {
			kept++
		}
	}
	section := discover.TopDirectory(stable.URL.Path)
	staysInSection := section == discover.TopDirectory(canary.URL.Path) && 2*kept >= len(before)
	return staysInSection || stable.Text.IsIn(canary.Text)
}

// isOtherPage reports whether the canary redirects to a page with content of its own, which need
// not have the size or the scripts of stable's.
func isOtherPage(stable, canary *fetch.View) bool {
	return HasMoved(stable, canary) && (canary.Size >= minSize || len(canary.Assets) > 0)
}
