package rules

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
)

// ampleText is more than the usual menu and footer.
const ampleText = 1500

// ShrunkText applies the rule for a body's size to its text.
func ShrunkText(before, after markup.Text) *Loss {
	isShorterList := after.Length >= ampleText && after.IsMostlyIn(before)
	shrank := before.Length >= markup.MinText && 4*after.Length < before.Length && !isShorterList
	vanished := before.Length > 0 && after.Length == 0
	if !shrank && !vanished {
		return nil
	}
	return &Loss{Symptom: classify.Empty.String(), What: fmt.Sprintf("shows only %d bytes of text", after.Length), Stable: fmt.Sprintf("shows %d", before.Length)}
}

// MayRenderLater reports whether scripts could add the text that a page's markup lacks: it has
// almost none, or loads a script that stable's page does not.
func MayRenderLater(stable, canary *fetch.View) bool {
	return canary.HasScripts && canary.Text.Length < markup.MinText || hasNewScript(stable, canary)
}

func hasNewScript(stable, canary *fetch.View) bool {
	isNewScript := func(a fetch.Asset) bool {
		return a.IsScript() && !slices.ContainsFunc(stable.Assets, func(old fetch.Asset) bool { return old.URL.Path == a.URL.Path })
	}
	return slices.ContainsFunc(canary.Assets, isNewScript)
}

func lostMarkupText(stable, canary *fetch.View) *Loss {
	// The scripts of a page that had its text in the markup do not render it. If it had almost none, they may.
	hadText := stable.Text.Length >= markup.MinText
	lacksBody := canary.IsHTML() && !canary.HasBody
	isBlank := hadText && lacksBody && !hasNewScript(stable, canary)
	switch {
	case !canary.Explored, canary.Truncated, isOtherPage(stable, canary):
		return nil
	case stable.Text.Length == 0 && stable.HasContent && canary.IsEmpty():
		return &Loss{Symptom: classify.Empty.String(), What: "is blank"}
	case MayRenderLater(stable, canary) && !isBlank:
		return nil
	}
	return ShrunkText(stable.Text, canary.Text)
}

// MayBeCut reports whether a document is empty, or ends inside elements that require an end tag.
func MayBeCut(w *fetch.View) bool {
	endsEarly := w.Size == 0 || !w.Complete && w.OpenElements > 0
	return w.IsHTML() && endsEarly && !w.Truncated
}

// CutDocument finds a fatal error after the status was sent. A minifier may also omit the final tags,
// but it keeps the last text, and leaves no further element open.
func CutDocument(stable, canary *fetch.View) *Loss {
	mayBeCut := canary.Explored && stable.Complete && MayBeCut(canary)
	if !mayBeCut || HasMoved(stable, canary) {
		return nil
	}
	leavesMoreOpen := canary.Size == 0 || canary.OpenElements > stable.OpenElements
	if !leavesMoreOpen || canary.Text.EndsLike(stable.Text) {
		return nil
	}
	return &Loss{Symptom: classify.Empty.String(), What: fmt.Sprintf("is cut off after %d bytes", canary.Size), Stable: "is complete"}
}

// strayOutput finds a server that prints warnings into its pages, whatever their words.
func strayOutput(stable, canary *fetch.View) *Loss {
	if stable.StrayText || !canary.StrayText || !canary.Explored {
		return nil
	}
	return &Loss{Symptom: comparison.NewException, What: "prints text before its doctype, such as a warning"}
}

// showsText requires the explore setting, without which text is not compared.
func showsText(w *fetch.View) bool { return w.Explored && w.Text.Length > 0 && !w.IsShell() }
