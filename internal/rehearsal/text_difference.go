package rehearsal

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
)

// ampleText is more than the usual menu and footer.
const ampleText = 1500

// shrunkText applies the rule for a body's size to its text.
func shrunkText(before, after text) *loss {
	isShorterList := after.length >= ampleText && after.isMostlyIn(before)
	shrank := before.length >= minText && 4*after.length < before.length && !isShorterList
	vanished := before.length > 0 && after.length == 0
	if !shrank && !vanished {
		return nil
	}
	return &loss{classify.Empty.String(), fmt.Sprintf("shows only %d bytes of text", after.length), fmt.Sprintf("shows %d", before.length)}
}

// mayRenderLater reports whether scripts could add the text that a page's markup lacks: it has
// almost none, or loads a script that stable's page does not.
func mayRenderLater(stable, canary *view) bool {
	return canary.hasScripts && canary.text.length < minText || hasNewScript(stable, canary)
}

func hasNewScript(stable, canary *view) bool {
	isNewScript := func(a asset) bool {
		return a.isScript() && !slices.ContainsFunc(stable.assets, func(old asset) bool { return old.url.Path == a.url.Path })
	}
	return slices.ContainsFunc(canary.assets, isNewScript)
}

func lostMarkupText(stable, canary *view) *loss {
	if canary.truncated || isOtherPage(stable, canary) || mayRenderLater(stable, canary) {
		return nil
	}
	return shrunkText(stable.text, canary.text)
}

// strayOutput finds a server that prints warnings into its pages, whatever their words.
func strayOutput(stable, canary *view) *loss {
	if stable.strayText || !canary.strayText {
		return nil
	}
	return &loss{symptom: comparison.NewException, what: "prints text before its doctype, such as a warning"}
}
