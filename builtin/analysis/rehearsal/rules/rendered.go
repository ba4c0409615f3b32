package rules

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
)

// NotSent stands for a loss that the rehearsal may have caused itself. The page is then untested.
var NotSent = &Loss{}

// LacksRequest reports whether only the canary's page depends on something that the rehearsal
// withholds, or has no time for. After an error of the page's own, such a request is its report.
func LacksRequest(stable, canary *fetch.Rendering) bool {
	isNew := func(f fetch.File) bool {
		isDecoration := f.Kind == browser.Image || f.Kind == browser.Font
		return !isDecoration && !stable.Withholds(f)
	}
	needsMore := slices.ContainsFunc(canary.NotSent, isNew) || canary.Streams && !stable.Streams
	failedFirst := canary.LoggedErrors > stable.LoggedErrors
	needsTime := canary.Unfinished && stable.IsSlow()
	return needsMore && !failedFirst || needsTime
}

func unlessWithheld(found *Loss, stable, canary *fetch.View) *Loss {
	if found != nil && LacksRequest(stable.Shown, canary.Shown) {
		return NotSent
	}
	return found
}

// lostInBrowser finds a page that responds well, and then hangs or navigates to one that does not.
func lostInBrowser(stable, canary *fetch.View) *Loss {
	switch {
	case !stable.IsRendered(), canary.Shown == nil, errors.Is(canary.Shown.Document.Err, fetch.ErrNotRelayed):
	case !canary.Shown.Document.Succeeded():
		return LostResponse(stable.Shown.Document, canary.Shown.Document)
	case canary.Shown.Crash != "" && !stable.Shown.IsSlow():
		return &Loss{Symptom: classify.Failure.String(), What: canary.Shown.Crash}
	}
	return nil
}

// lostToLoginForm allows a page to gain a login form beside its content.
func lostToLoginForm(stable, canary *fetch.View) *Loss {
	before, after := stable.Shown, canary.Shown
	switch {
	case canary.ExcusedRedirect, before.Password, before.IsEntryPage(), movedToOrdinaryPage(stable, canary):
	case after.IsEntryPage():
		return unlessWithheld(&Loss{Symptom: classify.Redirect.String(), What: "navigates to " + discover.Route(after.Route())}, stable, canary)
	case after.Password && !before.VisibleText.IsMostlyIn(after.VisibleText):
		return unlessWithheld(&Loss{Symptom: classify.Denied.String(), What: "asks for a password"}, stable, canary)
	}
	return nil
}

func lostFiles(p Pair) *Loss {
	before, after := p.Stable.Shown, p.Canary.Shown
	isKnown := func(f fetch.File) bool { return before.Faults[f.Key()] || p.Site.Tolerates(f.Name) }
	found := lostFile(before.Files, after.Files, isKnown)
	if found == nil && before.BlockedCode == 0 && after.BlockedCode > 0 {
		return &Loss{Symptom: comparison.LostAsset, What: "has an inline script or style that its Content-Security-Policy blocks"}
	}
	return found
}

// isUnknown reports whether no page of stable has an exception, and it is accepted for none.
func (p Pair) isUnknown(exception string) bool {
	signature := fetch.SignatureOf(exception)
	return !p.Stable.Shown.Faults[signature] && !p.Site.tolerated[signature]
}

// newException requires more kinds of exception than stable has, because a new build may word an
// old one differently.
func newException(p Pair) *Loss {
	before, after := p.Stable.Shown, p.Canary.Shown
	kinds := func(s *fetch.Rendering) int {
		signatures := map[string]bool{}
		for _, exception := range s.Exceptions {
			signatures[fetch.SignatureOf(exception)] = true
		}
		return len(signatures)
	}
	at := slices.IndexFunc(after.Exceptions, p.isUnknown)
	lacksStream := after.Streams && !before.Streams
	if at < 0 || lacksStream || kinds(after) <= kinds(before) {
		return nil
	}
	return &Loss{Symptom: comparison.NewException, What: "throws " + Printable(after.Exceptions[at])}
}

// caughtException finds a component that a framework has left out after an error. Pages also log
// harmless errors, so one counts only if text or controls are gone too.
func caughtException(p Pair) *Loss {
	before, after := p.Stable.Shown, p.Canary.Shown
	at := slices.IndexFunc(after.CaughtExceptions, p.isUnknown)
	isNew := at >= 0 && len(after.CaughtExceptions) > len(before.CaughtExceptions)
	hasLess := after.Controls < before.Controls || len(after.VisibleText.Lines) < len(before.VisibleText.Lines) && after.VisibleText.Length < before.VisibleText.Length
	lacksStream := after.Streams && !before.Streams
	if !isNew || !hasLess || lacksStream {
		return nil
	}
	return &Loss{Symptom: comparison.NewException, What: "loses content after " + Printable(after.CaughtExceptions[at])}
}

// NewConsoleError returns the first error that only the canary's page logs, or "". That alone is no
// loss, because pages also log harmless errors.
func NewConsoleError(p Pair) string {
	if !p.Stable.IsRendered() || !p.Canary.IsRendered() {
		return ""
	}
	before, after := p.Stable.Shown, p.Canary.Shown
	at := slices.IndexFunc(after.ConsoleErrors, func(text string) bool { return !before.KnowsError(text) && p.isUnknown(text) })
	lacksStream := after.Streams && !before.Streams
	if at < 0 || lacksStream {
		return ""
	}
	return after.ConsoleErrors[at]
}

// blankWindow finds text that is in the window, but that a visitor cannot see for any reason.
func blankWindow(stable, canary *fetch.View) *Loss {
	if stable.Shown.Blank || !canary.Shown.Blank || !canary.Shown.TextInWindow {
		return nil
	}
	return unlessWithheld(&Loss{Symptom: classify.Empty.String(), What: "shows a blank window"}, stable, canary)
}

// Printable keeps the control characters of a page out of terminals and logs.
func Printable(text string) string {
	return strings.Map(func(c rune) rune {
		if unicode.IsPrint(c) {
			return c
		}
		return ' '
	}, text)
}

// lostStyles also finds a server's own page in place of an application.
func lostStyles(stable, canary *fetch.View) *Loss {
	before, after := stable.Shown, canary.Shown
	if HasMoved(stable, canary) {
		return nil
	}
	// Removing unused rules does not change how the body looks.
	lostTheme := 10*after.StyleRules < before.StyleRules && after.Plain && !before.Plain
	var found *Loss
	switch {
	case before.StyleRules > 0 && after.StyleRules == 0, lostTheme:
		found = &Loss{Symptom: comparison.LostAsset, What: "has no styles"}
	case before.LoadsCode() && !after.LoadsCode() && !before.VisibleText.IsMostlyIn(after.VisibleText):
		found = &Loss{Symptom: comparison.LostAsset, What: "shows another page, without any script or style sheet", LostContent: true}
	}
	return unlessWithheld(found, stable, canary)
}

func lostText(stable, canary *fetch.View) *Loss {
	if HasMoved(stable, canary) && canary.Shown.VisibleText.Length > 0 {
		return nil
	}
	return unlessWithheld(ShrunkText(stable.Shown.VisibleText, canary.Shown.VisibleText), stable, canary)
}

// lostToOverlay finds a loading screen that stays. The text below it still counts as visible.
func lostToOverlay(stable, canary *fetch.View) *Loss {
	if stable.Shown.Covered || !canary.Shown.Covered {
		return nil
	}
	return unlessWithheld(&Loss{Symptom: classify.Empty.String(), What: "has a layer that covers all its links and buttons"}, stable, canary)
}

// lostData compares the responses to the API calls of a page that has lost some of its text. A page
// may change together with its API, so only an HTML fallback and an empty list count.
func lostData(stable, canary *fetch.View) *Loss {
	if stable.Shown.VisibleText.IsIn(canary.Shown.VisibleText) {
		return nil
	}
	for _, f := range canary.Shown.Files {
		before, after := stable.Shown.Data[f.Key()], canary.Shown.Data[f.Key()]
		if before == nil || after == nil {
			continue
		}
		found := cmp.Or(lostMediaType(before, after), lostOutline(before, after))
		if found == nil {
			continue
		}
		if after.MediaType == fetch.MediaHTML || found.Symptom == classify.Empty.String() {
			found.What = fmt.Sprintf("loads %.120s, which %s", f.Name, found.What)
			return found
		}
	}
	return nil
}
