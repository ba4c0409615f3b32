package rehearsal

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
)

// breakages returns the losses that no release intends: a server error, one of the missing scripts,
// or a cut document. Stable may lack the page.
func breakages(stable, canary *view, missingScripts []brokenAsset) (losses []*loss) {
	onStable := ""
	if !stable.succeeded() {
		onStable = stable.describe()
	}
	// A page that few visitors open may be slow only because the canary has not cached it yet.
	if canary.symptom == classify.Failure && !errors.Is(canary.err, context.DeadlineExceeded) {
		losses = append(losses, &loss{canary.symptom.String(), canary.describe(), onStable})
	}
	for _, a := range missingScripts {
		alike := func(other brokenAsset) bool {
			return discover.TopDirectory(other.path) == discover.TopDirectory(a.path)
		}
		if !slices.ContainsFunc(stable.brokenFiles(), alike) {
			losses = append(losses, &loss{comparison.LostAsset, fmt.Sprintf("loads %.120s, which %s", a.path, a.problem), onStable})
		}
	}
	if cut := cutDocument(stable, canary); cut != nil {
		losses = append(losses, cut)
	}
	return losses
}

// mayBeCut reports whether a document is empty, or ends inside elements that require an end tag.
func mayBeCut(w *view) bool {
	endsEarly := w.size == 0 || !w.complete && w.openElements > 0
	return w.isHTML() && endsEarly && !w.truncated
}

// cutDocument finds a fatal error after the status was sent. A minifier may also omit the final tags,
// but it keeps the last text, and leaves no further element open.
func cutDocument(stable, canary *view) *loss {
	if !stable.complete || !mayBeCut(canary) || hasMoved(stable, canary) {
		return nil
	}
	leavesMoreOpen := canary.size == 0 || canary.openElements > stable.openElements
	if !leavesMoreOpen || canary.text.endsLike(stable.text) {
		return nil
	}
	return &loss{classify.Empty.String(), fmt.Sprintf("is cut off after %d bytes", canary.size), "is complete"}
}
