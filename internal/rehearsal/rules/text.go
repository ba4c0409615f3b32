package rules

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
)

// ampleText is more than the usual menu and footer.
const ampleText = 1500

// ShrunkText applies the rule for a body's size to its text.
func ShrunkText(before, after fetch.Text) *Loss {
	isShorterList := after.Length >= ampleText && after.IsMostlyIn(before)
	shrank := before.Length >= fetch.MinText && 4*after.Length < before.Length && !isShorterList
	vanished := before.Length > 0 && after.Length == 0
	if !shrank && !vanished {
		return nil
	}
	return &Loss{classify.Empty.String(), fmt.Sprintf("shows only %d bytes of text", after.Length), fmt.Sprintf("shows %d", before.Length)}
}

// MayRenderLater reports whether scripts could add the text that a page's markup lacks: it has
// almost none, or loads a script that stable's page does not.
func MayRenderLater(stable, canary *fetch.View) bool {
	return canary.HasScripts && canary.Text.Length < fetch.MinText || hasNewScript(stable, canary)
}

func hasNewScript(stable, canary *fetch.View) bool {
	isNewScript := func(a fetch.Asset) bool {
		return a.IsScript() && !slices.ContainsFunc(stable.Assets, func(old fetch.Asset) bool { return old.URL.Path == a.URL.Path })
	}
	return slices.ContainsFunc(canary.Assets, isNewScript)
}

func lostMarkupText(stable, canary *fetch.View) *Loss {
	if canary.Truncated || isOtherPage(stable, canary) || MayRenderLater(stable, canary) {
		return nil
	}
	return ShrunkText(stable.Text, canary.Text)
}

// strayOutput finds a server that prints warnings into its pages, whatever their words.
func strayOutput(stable, canary *fetch.View) *Loss {
	if stable.StrayText || !canary.StrayText {
		return nil
	}
	return &Loss{Symptom: comparison.NewException, What: "prints text before its doctype, such as a warning"}
}
