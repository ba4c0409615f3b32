// Package rules judges one page: it compares the views of both variants, and returns what the canary
// has lost. It sends no request, and leaves it to package rehearsal to confirm a loss.
package rules

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/shape"
)

// minSize is the smallest body, in bytes, whose shrinking to anything but nothing counts.
const minSize = 256

// linkedSize is the size, in bytes, from which the body of a linked page never counts as too small.
const linkedSize = 1024

// A Loss is a property of stable's response that the canary's lacks.
type Loss struct {
	Symptom string
	What    string // continues "GET / on v2"
	Stable  string // how stable responds; empty = it works
}

// A property compares two responses that have succeeded, and returns nil unless it was lost.
type property func(stable, canary *fetch.View) *Loss

// Properties are tested in this order. What the browser shows replaces the guesses from the markup.
var (
	markupProperties = []property{
		lostToEntryPage, lostMediaType, lostInBrowser, lostAssets, lostAllAssets, lostImages, lostCORS, lostOutline, lostSize,
		lostMarkupText, strayOutput, CutDocument,
	}
	renderedProperties = []property{
		lostToEntryPage, lostToLoginForm, lostFiles, newException, lostCORS, lostStyles, lostText, lostToOverlay, lostData, strayOutput,
		caughtException, blankWindow, CutDocument,
	}
)

// minorSymptoms leave a page the same page, so accepting one does not end its comparison.
var minorSymptoms = []string{comparison.LostAsset, comparison.LostCORS, comparison.NewException}

// FirstLoss compares a reference from stable with the canary's. It returns the first loss
// that is not accepted, or nil.
func FirstLoss(stable, canary *fetch.View, accepted func(symptom string) bool) *Loss {
	var losses []*Loss
	properties := markupProperties
	if stable.IsRendered() && canary.IsRendered() {
		properties = renderedProperties
	}
	if stable.Succeeded() && canary.Succeeded() {
		for _, property := range properties {
			losses = append(losses, property(stable, canary))
		}
	} else {
		losses = append(losses, LostResponse(stable, canary))
	}
	for _, l := range losses {
		switch {
		case l == nil:
		case !accepted(l.Symptom):
			return l
		case !slices.Contains(minorSymptoms, l.Symptom):
			return nil // it is another page, which differs in other ways too
		}
	}
	return nil
}

// LostResponse compares two responses of which one has no content.
func LostResponse(stable, canary *fetch.View) *Loss {
	symptom := canary.Symptom
	newlyLocal := canary.RedirectKind() == classify.ToLocalhost && stable.RedirectKind() != classify.ToLocalhost
	// The target of such a redirect may work, but is not safe to request.
	unfollowed := canary.Redirect != nil && (canary.RedirectKind() == classify.WithinSite || canary.RedirectKind() == stable.RedirectKind())
	switch {
	case canary.Excused, canary.RateLimited(), unfollowed:
		return nil
	case !stable.Succeeded() && symptom != classify.Failure && !newlyLocal:
		return nil
	case symptom == classify.None: // such as 304, which no request asked for
		symptom = classify.ClientError
	}
	return &Loss{Symptom: symptom.String(), What: canary.Describe()}
}

func lostMediaType(stable, canary *fetch.View) *Loss {
	if stable.MediaType == "" || family(stable.MediaType) == family(canary.MediaType) {
		return nil
	}
	what := fmt.Sprintf("returns %.64s", canary.MediaType)
	if canary.MediaType == "" {
		what = "returns no media type"
	}
	return &Loss{comparison.LostMediaType, what, fmt.Sprintf("returns %.64s", stable.MediaType)}
}

// family gives equivalent media types one name.
func family(mediaType string) string {
	switch {
	case shape.IsJSON(mediaType):
		return "json"
	case classify.IsJavaScript(mediaType):
		return "javascript"
	case strings.HasSuffix(mediaType, "xml"):
		return "xml"
	}
	return mediaType
}

// lostAssets ignores the directories in which stable has a broken asset too, because a server in
// front of both variants may serve those.
func lostAssets(stable, canary *fetch.View) *Loss {
	if stable.Loaded.Working == 0 {
		return nil
	}
	for _, a := range canary.Loaded.Broken {
		alike := func(other fetch.BrokenAsset) bool {
			return discover.TopDirectory(other.Path) == discover.TopDirectory(a.Path)
		}
		if !slices.ContainsFunc(stable.Loaded.Broken, alike) {
			return &Loss{Symptom: comparison.LostAsset, What: fmt.Sprintf("loads %.120s, which %s", a.Path, a.Problem)}
		}
	}
	return nil
}

// lostAllAssets finds a server's own page, such as a directory listing, in place of an application.
// A page that has grown may have inlined its assets.
func lostAllAssets(stable, canary *fetch.View) *Loss {
	hadScripts := stable.Loaded.Working > 0 && slices.ContainsFunc(stable.Assets, fetch.Asset.IsScript)
	const inlinedSize = 8 << 10
	mayHaveAssets := len(canary.Assets) > 0 || canary.Size > stable.Size+inlinedSize
	if !hadScripts || mayHaveAssets || isOtherPage(stable, canary) {
		return nil
	}
	return &Loss{comparison.LostAsset, "loads no script or style sheet", fmt.Sprintf("loads %d", len(stable.Assets))}
}

func lostOutline(stable, canary *fetch.View) *Loss {
	before, after := stable.Outline, canary.Outline
	switch {
	case before.Kind == "", canary.Truncated:
	case after.Kind == "":
		return &Loss{comparison.LostMediaType, "returns invalid JSON", "returns " + before.Kind}
	case after.Kind != before.Kind:
		return &Loss{comparison.LostMediaType, "returns " + after.Kind, "returns " + before.Kind}
	case before.HasData && !after.HasData && after.HasErrors:
		return &Loss{Symptom: classify.GraphQLError.String(), What: "returns GraphQL errors in place of its data"}
	case before.HasItems && after.EmptyLists && !after.HasItems:
		return &Loss{classify.Empty.String(), "returns an empty JSON list", "has items"}
	}
	return nil
}

// lostSize does not apply to two lists with items, whose lengths are values.
func lostSize(stable, canary *fetch.View) *Loss {
	// A link often leads to a list or an export, which may become shorter.
	hasItems := canary.Outline.HasItems || canary.Linked && canary.Size >= linkedSize
	shrank := stable.Size >= minSize && 4*canary.Size < stable.Size && !hasItems
	vanished := stable.Size > 0 && canary.Size == 0
	// The size of a page says nothing if its scripts render all of it.
	isShell := canary.Explored && canary.IsShell() && slices.ContainsFunc(canary.Assets, fetch.Asset.IsScript)
	wasRewritten := stable.HasScripts && canary.Text.Length == 0 && !sharesScript(stable, canary)
	if isShell && (stable.IsShell() || wasRewritten) {
		return nil
	}
	if !shrank && !vanished || isOtherPage(stable, canary) {
		return nil
	}
	return &Loss{classify.Empty.String(), fmt.Sprintf("returns only %d bytes", canary.Size), fmt.Sprintf("returns %d", stable.Size)}
}

// sharesScript ignores the hashes in the names of bundles.
func sharesScript(stable, canary *fetch.View) bool {
	return slices.ContainsFunc(canary.Assets, func(a fetch.Asset) bool {
		isSame := func(old fetch.Asset) bool { return discover.Route(old.URL) == discover.Route(a.URL) }
		return a.IsScript() && slices.ContainsFunc(stable.Assets, isSame)
	})
}
