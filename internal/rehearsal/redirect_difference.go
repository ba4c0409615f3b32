package rehearsal

import (
	"net/url"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
)

// hasMoved reports whether the canary leads a visitor to another page than stable does.
func hasMoved(stable, canary *view) bool {
	// The first page may send each visitor to a URL with a new ID.
	redirectsToo := destinationKey(stable.destination()) != destinationKey(stable.requested)
	if redirectsToo && discover.DifferOnlyInIDs(stable.destination(), canary.destination()) {
		return false
	}
	to := destinationKey(canary.destination())
	return to != destinationKey(canary.requested) && to != destinationKey(stable.destination())
}

// destinationKey ignores a final slash, and parameters that are a return address.
func destinationKey(u *url.URL) string {
	query := u.Query()
	for key, values := range query {
		if strings.HasPrefix(values[0], "/") || strings.Contains(values[0], "://") {
			query.Del(key)
		}
	}
	return strings.TrimSuffix(u.Path, "/") + "?" + query.Encode()
}

func lostToEntryPage(stable, canary *view) *loss {
	isNew := classify.IsEntryPage(canary.url) && !classify.IsEntryPage(stable.url)
	if stable.explored { // an installer may also replace a login page
		isNew = isNew || classify.IsInstaller(canary.url) && !classify.IsInstaller(stable.url)
	}
	if canary.excusedRedirect || !isNew || movedToOrdinaryPage(stable, canary) {
		return nil
	}
	return &loss{symptom: classify.Redirect.String(), what: canary.describeRedirect()}
}

// movedToOrdinaryPage tells a page such as /docs/installation from an installer or a login page by its
// content: it asks for no input, has no return address, and keeps the old page's text or navigation.
func movedToOrdinaryPage(stable, canary *view) bool {
	isInnerPage := stable.requested.Path != "/" && !classify.IsEntryPage(stable.url) && hasMoved(stable, canary)
	showsPassword := canary.isRendered() && canary.shown.Password
	asksForInput := canary.inputs > stable.inputs || canary.url.RawQuery != "" || showsPassword
	hasText := canary.text.length > 0 && !canary.isShell() && shrunkText(stable.text, canary.text) == nil
	if !isInnerPage || asksForInput || !hasText {
		return false
	}
	kept := 0
	for _, link := range stable.links {
		if slices.ContainsFunc(canary.links, func(other *url.URL) bool { return other.Path == link.Path }) {
			kept++
		}
	}
	return stable.text.isMostlyIn(canary.text) || 2*kept >= len(stable.links)
}

// isOtherPage reports whether the canary redirects to a page with content of its own, which need
// not have the size or the scripts of stable's.
func isOtherPage(stable, canary *view) bool {
	return hasMoved(stable, canary) && (canary.size >= minSize || len(canary.assets) > 0)
}
