package rules

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
)

// Breakages returns the losses that no release intends: a server error, one of the missing scripts,
// or a cut document. Stable may lack the page.
func Breakages(stable, canary *fetch.View, missingScripts []fetch.BrokenAsset) (losses []*Loss) {
	onStable := ""
	if !stable.Succeeded() {
		onStable = stable.Describe()
	}
	// A page that few visitors open may be slow only because the canary has not cached it yet.
	if canary.Symptom == classify.Failure && !errors.Is(canary.Err, context.DeadlineExceeded) {
		losses = append(losses, &Loss{canary.Symptom.String(), canary.Describe(), onStable})
	}
	for _, a := range missingScripts {
		alike := func(other fetch.BrokenAsset) bool {
			return discover.TopDirectory(other.Path) == discover.TopDirectory(a.Path)
		}
		if !slices.ContainsFunc(stable.BrokenFiles(), alike) {
			losses = append(losses, &Loss{comparison.LostAsset, fmt.Sprintf("loads %.120s, which %s", a.Path, a.Problem), onStable})
		}
	}
	if cut := CutDocument(stable, canary); cut != nil {
		losses = append(losses, cut)
	}
	return losses
}

// MayBeCut reports whether a document is empty, or ends inside elements that require an end tag.
func MayBeCut(w *fetch.View) bool {
	endsEarly := w.Size == 0 || !w.Complete && w.OpenElements > 0
	return w.IsHTML() && endsEarly && !w.Truncated
}

// CutDocument finds a fatal error after the status was sent. A minifier may also omit the final tags,
// but it keeps the last text, and leaves no further element open.
func CutDocument(stable, canary *fetch.View) *Loss {
	if !stable.Complete || !MayBeCut(canary) || HasMoved(stable, canary) {
		return nil
	}
	leavesMoreOpen := canary.Size == 0 || canary.OpenElements > stable.OpenElements
	if !leavesMoreOpen || canary.Text.EndsLike(stable.Text) {
		return nil
	}
	return &Loss{classify.Empty.String(), fmt.Sprintf("is cut off after %d bytes", canary.Size), "is complete"}
}
