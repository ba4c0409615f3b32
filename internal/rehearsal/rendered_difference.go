package rehearsal

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/dodona-project/dodona/internal/browser"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
)

// notSent stands for a loss that the rehearsal may have caused itself. The page is then untested.
var notSent = &loss{}

// lacksRequest reports whether only the canary's page depends on something that the rehearsal
// withholds, or has no time for. After an error of the page's own, such a request is its report.
func lacksRequest(stable, canary *rendering) bool {
	isNew := func(f file) bool {
		isDecoration := f.Kind == browser.Image || f.Kind == browser.Font
		return !isDecoration && !stable.withholds(f)
	}
	needsMore := slices.ContainsFunc(canary.withheld, isNew) || canary.Streams && !stable.Streams
	failedFirst := canary.LoggedErrors > stable.LoggedErrors
	needsTime := canary.Unfinished && stable.isSlow()
	return needsMore && !failedFirst || needsTime
}

func unlessWithheld(found *loss, stable, canary *view) *loss {
	if found != nil && lacksRequest(stable.shown, canary.shown) {
		return notSent
	}
	return found
}

// lostInBrowser finds a page that responds well, and then hangs or navigates to one that does not.
func lostInBrowser(stable, canary *view) *loss {
	switch {
	case !stable.isRendered(), canary.shown == nil, errors.Is(canary.shown.document.err, errNotRelayed):
	case !canary.shown.document.succeeded():
		return lostResponse(stable.shown.document, canary.shown.document)
	case canary.shown.Crash != "" && !stable.shown.isSlow():
		return &loss{symptom: classify.Failure.String(), what: canary.shown.Crash}
	}
	return nil
}

// lostToLoginForm allows a page to gain a login form beside its content.
func lostToLoginForm(stable, canary *view) *loss {
	before, after := stable.shown, canary.shown
	switch {
	case canary.excusedRedirect, before.Password, before.isEntryPage(), movedToOrdinaryPage(stable, canary):
	case after.isEntryPage():
		return unlessWithheld(&loss{symptom: classify.Redirect.String(), what: "navigates to " + discover.Route(after.route())}, stable, canary)
	case after.Password && !before.text.isMostlyIn(after.text):
		return unlessWithheld(&loss{symptom: classify.Denied.String(), what: "asks for a password"}, stable, canary)
	}
	return nil
}

func lostFiles(stable, canary *view) *loss {
	before, after := stable.shown, canary.shown
	found := lostFile(before.files, after.files, before.faults)
	if found == nil && before.BlockedCode == 0 && after.BlockedCode > 0 {
		return &loss{symptom: comparison.LostAsset, what: "has an inline script or style that its Content-Security-Policy blocks"}
	}
	return found
}

// newException requires more kinds of exception than stable has, because a new build may word an
// old one differently.
func newException(stable, canary *view) *loss {
	before, after := stable.shown, canary.shown
	kinds := func(s *rendering) int {
		signatures := map[string]bool{}
		for _, exception := range s.Exceptions {
			signatures[signatureOf(exception)] = true
		}
		return len(signatures)
	}
	at := slices.IndexFunc(after.Exceptions, func(exception string) bool { return !before.faults[signatureOf(exception)] })
	lacksStream := after.Streams && !before.Streams
	if at < 0 || lacksStream || kinds(after) <= kinds(before) {
		return nil
	}
	return &loss{symptom: comparison.NewException, what: "throws " + printable(after.Exceptions[at])}
}

// caughtException finds a component that a framework has left out after an error. Pages also log
// harmless errors, so one counts only if text or controls are gone too.
func caughtException(stable, canary *view) *loss {
	before, after := stable.shown, canary.shown
	at := slices.IndexFunc(after.CaughtExceptions, func(exception string) bool { return !before.faults[signatureOf(exception)] })
	isNew := at >= 0 && len(after.CaughtExceptions) > len(before.CaughtExceptions)
	hasLess := after.Controls < before.Controls || len(after.text.lines) < len(before.text.lines) && after.text.length < before.text.length
	lacksStream := after.Streams && !before.Streams
	if !isNew || !hasLess || lacksStream {
		return nil
	}
	return &loss{symptom: comparison.NewException, what: "loses content after " + printable(after.CaughtExceptions[at])}
}

// blankWindow finds text that is in the window, but that a visitor cannot see for any reason.
func blankWindow(stable, canary *view) *loss {
	if stable.shown.Blank || !canary.shown.Blank || !canary.shown.TextInWindow {
		return nil
	}
	return unlessWithheld(&loss{symptom: classify.Empty.String(), what: "shows a blank window"}, stable, canary)
}

// printable keeps the control characters of a page out of terminals and logs.
func printable(text string) string {
	return strings.Map(func(c rune) rune {
		if unicode.IsPrint(c) {
			return c
		}
		return ' '
	}, text)
}

// lostStyles also finds a server's own page in place of an application.
func lostStyles(stable, canary *view) *loss {
	before, after := stable.shown, canary.shown
	if hasMoved(stable, canary) {
		return nil
	}
	// Removing unused rules does not change how the body looks.
	lostTheme := 10*after.StyleRules < before.StyleRules && after.Plain && !before.Plain
	var found *loss
	switch {
	case before.StyleRules > 0 && after.StyleRules == 0, lostTheme:
		found = &loss{symptom: comparison.LostAsset, what: "has no styles"}
	case before.loadsCode() && !after.loadsCode() && !before.text.isMostlyIn(after.text):
		found = &loss{symptom: comparison.LostAsset, what: "shows another page, without any script or style sheet"}
	}
	return unlessWithheld(found, stable, canary)
}

func lostText(stable, canary *view) *loss {
	if hasMoved(stable, canary) && canary.shown.text.length > 0 {
		return nil
	}
	return unlessWithheld(shrunkText(stable.shown.text, canary.shown.text), stable, canary)
}

// lostToOverlay finds a loading screen that stays. The text below it still counts as visible.
func lostToOverlay(stable, canary *view) *loss {
	if stable.shown.Covered || !canary.shown.Covered {
		return nil
	}
	return unlessWithheld(&loss{symptom: classify.Empty.String(), what: "has a layer that covers all its links and buttons"}, stable, canary)
}

// lostData compares the responses to the API calls of a page that has lost some of its text. A page
// may change together with its API, so only an HTML fallback and an empty list count.
func lostData(stable, canary *view) *loss {
	if stable.shown.text.isIn(canary.shown.text) {
		return nil
	}
	for _, f := range canary.shown.files {
		before, after := stable.shown.data[f.key()], canary.shown.data[f.key()]
		if before == nil || after == nil {
			continue
		}
		found := cmp.Or(lostMediaType(before, after), lostOutline(before, after))
		if found == nil {
			continue
		}
		if after.mediaType == mediaHTML || found.symptom == classify.Empty.String() {
			found.what = fmt.Sprintf("loads %.120s, which %s", f.name, found.what)
			return found
		}
	}
	return nil
}
