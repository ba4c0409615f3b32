package rules

import (
	"fmt"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
)

// A page has lost its content if it had manyOwnLinks, and has fewOwnLinks, such as a breadcrumb.
const (
	manyOwnLinks = 10
	fewOwnLinks  = 2
)

// Texts returns what both variants show: in the browser if it has opened both, and else in the markup.
func Texts(stable, canary *fetch.View) (before, after markup.Text) {
	if stable.IsRendered() && canary.IsRendered() {
		return stable.Shown.VisibleText, canary.Shown.VisibleText
	}
	return stable.Text, canary.Text
}

// hasOtherText reports whether a page is known to show another text at the same URL.
func hasOtherText(stable, canary *fetch.View) bool {
	before, after := Texts(stable, canary)
	isChanged := before.Length > 0 && after.Length > 0 && before.Hash != after.Hash
	if !canary.Explored || !isChanged {
		return false
	}
	isKnown := stable.Shown == nil && !MayRenderLater(stable, canary)
	if stable.IsRendered() && canary.IsRendered() {
		isKnown = !canary.Shown.Password && !LacksRequest(stable.Shown, canary.Shown)
	}
	return isKnown && !HasMoved(stable, canary)
}

// keepsOwnText reports whether most of what a page had besides the layout is still shown.
func keepsOwnText(p Pair) bool {
	before, after := Texts(p.Stable, p.Canary)
	own := before.Without(p.Site.Layout)
	return own.Length > 0 && own.IsMostlyIn(after)
}

// NewText identifies the texts of a page whose own has been replaced. If many different pages get the
// same one, that is an error page.
func NewText(p Pair) (before, after uint32, isReplaced bool) {
	if !hasOtherText(p.Stable, p.Canary) || keepsOwnText(p) {
		return 0, 0, false
	}
	old, current := Texts(p.Stable, p.Canary)
	return old.Hash, current.Hash, true
}

// lostWithinLayout finds an error message or an empty list between the site's usual menu and footer,
// whose text hides the loss. It requires other pages to tell content from layout.
func lostWithinLayout(p Pair) *Loss {
	if p.SharesText {
		return &Loss{Symptom: classify.Empty.String(), What: "shows the same text as other pages", Stable: "has its own content"}
	}
	before, after := Texts(p.Stable, p.Canary)
	hasShrunk := after.Length < before.Length && !before.IsMostlyIn(after)
	if p.Site.LayoutLinks == nil || !hasShrunk || !hasOtherText(p.Stable, p.Canary) {
		return nil
	}
	ownLinks := func(w *fetch.View) (own, all int) {
		for name := range w.LinkNames() {
			all++
			if !p.Site.LayoutLinks[name] && name != w.URL.RequestURI() {
				own++
			}
		}
		return own, all
	}
	had, _ := ownLinks(p.Stable)
	has, all := ownLinks(p.Canary)
	if had < manyOwnLinks || has > fewOwnLinks || all == 0 { // the links may have nofollow
		return nil
	}
	return &Loss{Symptom: classify.Empty.String(), What: "has lost its content and " + report.Plural(had-has, "link")}
}

// NewErrorMessage returns the first error message of a page that has none on stable, or "".
func NewErrorMessage(stable, canary *fetch.View) string {
	before, after := stable.Errors, canary.Errors
	if stable.IsRendered() && canary.IsRendered() {
		before, after = stable.Shown.Errors, canary.Shown.Errors
	}
	if len(before) > 0 || len(after) == 0 || !canary.ComparesContent() {
		return ""
	}
	return after[0]
}

// DescribeError continues "GET / on v2" for a new error message.
func DescribeError(message string, mayQuote bool) string {
	if !mayQuote {
		return "shows a new error message"
	}
	return fmt.Sprintf("shows a new error message: %.160s", Printable(message))
}

// lostToErrorMessage finds a message in place of content. That is at least a tenth of the page's text,
// for which it has got little else than the message.
func lostToErrorMessage(p Pair) *Loss {
	message := NewErrorMessage(p.Stable, p.Canary)
	if message == "" || HasMoved(p.Stable, p.Canary) {
		return nil
	}
	before, after := Texts(p.Stable, p.Canary)
	lost := before.Without(after).Length
	gained := max(after.Without(before).Length-len(strings.Join(p.Canary.ErrorMessages(), "")), 0)
	hasLostContent := lost >= markup.MinText/4 && 10*lost >= before.Length && 2*gained < lost
	if !hasLostContent {
		return nil
	}
	found := &Loss{Symptom: comparison.NewException, What: DescribeError(message, p.MayQuote), Private: DescribeError(message, false)}
	if p.Stable.IsRendered() && p.Canary.IsRendered() {
		return unlessWithheld(found, p.Stable, p.Canary)
	}
	return found
}
