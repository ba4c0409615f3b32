// Package rules judges one page. Compare takes the views of both variants, and returns what the canary
// has lost. It is the same for every page, however that was found. It sends no request, and leaves it
// to package rehearsal to confirm a loss.
package rules

import (
	"slices"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
)

// A Loss is a property of stable's response that the canary's lacks.
type Loss struct {
	Symptom string
	What    string // continues "GET / on v2"
	Stable  string // how stable responds; empty = it works

	Private string // replaces What behind a login, if the symptom alone would mislead
	IsFile  bool   // one file has failed, which needs no browser to see
	// LostContent means that the page shows something else, although its symptom is about its assets.
	LostContent bool
}

// A Pair has one page of both variants, and what is known about it from other pages. Only the views
// are required.
type Pair struct {
	Stable, Canary *fetch.View
	Site           Site
	Accepts        func(symptom string) bool
	MayQuote       bool // a loss may repeat an error message of the page

	// IsNewlyLinked reports whether only the canary links to the page, so that it must work there.
	IsNewlyLinked bool
	// SharesDestination and SharesText report whether many other pages have changed in the same way. See
	// NewDestination and NewText.
	SharesDestination, SharesText bool
	// DeadReplacement describes one of the dead links that the canary has in place of working ones.
	DeadReplacement string
}

// A rule returns nil unless its property was lost.
type rule func(Pair) *Loss

// ofViews makes a rule of a function that needs no knowledge of other pages.
func ofViews(lost func(stable, canary *fetch.View) *Loss) rule {
	return func(p Pair) *Loss { return lost(p.Stable, p.Canary) }
}

// Rules are applied in this order. What the browser shows replaces the guesses from the markup.
// Redirects come before content, so accepting "empty" does not accept a redirect to a login form.
var (
	responseRules = []rule{lostToOnePage, ofViews(LostResponse)}
	addedRules    = []rule{ofViews(addedPageFails), lostFileThatWorked, addedPageLacksScript}
	markupRules   = []rule{
		lostToOnePage, ofViews(lostToEntryPage), ofViews(lostMediaType), ofViews(lostInBrowser), lostFileThatWorked, lostCode,
		ofViews(lostAllAssets), ofViews(lostAllImages), ofViews(lostCORS), ofViews(lostOutline), ofViews(CutDocument), ofViews(lostSize),
		ofViews(lostMarkupText), ofViews(strayOutput), lostToErrorMessage, lostWithinLayout, lostLinks,
	}
	renderedRules = []rule{
		lostToOnePage, ofViews(lostToEntryPage), ofViews(lostToLoginForm), lostFiles, lostFileThatWorked, newException, ofViews(lostCORS),
		ofViews(lostStyles), ofViews(lostText), ofViews(lostToOverlay), ofViews(lostData), ofViews(strayOutput), caughtException,
		ofViews(blankWindow), ofViews(CutDocument), lostToErrorMessage, lostWithinLayout, lostLinks,
	}
)

// minorSymptoms leave a page the same page, so accepting one does not end its comparison.
var minorSymptoms = []string{comparison.LostAsset, comparison.LostCORS, comparison.NewException}

// Compare returns the first loss of a page that is not accepted, or nil.
func Compare(p Pair) *Loss {
	for _, lost := range rulesFor(p) {
		switch found := lost(p); {
		case found == nil:
		case !p.accepts(found):
			return found
		case !slices.Contains(minorSymptoms, found.Symptom):
			return nil // it is another page, which differs in other ways too
		}
	}
	return nil
}

func (p Pair) accepts(found *Loss) bool { return p.Accepts != nil && p.Accepts(found.Symptom) }

func rulesFor(p Pair) []rule {
	switch {
	case p.Stable.Symptom == classify.NotFound && p.IsNewlyLinked:
		return addedRules
	case p.Stable.Symptom == classify.NotFound:
		return nil
	case !p.Stable.Succeeded(), !p.Canary.Succeeded():
		return responseRules
	case NewRefresh(p.Stable, p.Canary) != nil:
		return nil
	case p.Stable.IsRendered() && p.Canary.IsRendered():
		return renderedRules
	}
	return markupRules
}

func lostLinks(p Pair) *Loss {
	if p.DeadReplacement == "" {
		return nil
	}
	return &Loss{Symptom: classify.NotFound.String(), What: "has dead links in place of working ones, such as " + p.DeadReplacement}
}
