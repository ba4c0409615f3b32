package rehearsal

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
)

// minSize is the smallest body, in bytes, whose shrinking to anything but nothing counts.
const minSize = 256

// linkedSize is the size, in bytes, from which the body of a linked page never counts as too small.
const linkedSize = 1024

// A loss is a property of stable's response that the canary's lacks.
type loss struct {
	symptom string
	what    string // continues "GET / on v2"
	stable  string // how stable responds; empty = it works
}

// A property compares two responses that have succeeded, and returns nil unless it was lost.
type property func(stable, canary *view) *loss

// Properties are tested in this order. What the browser shows replaces the guesses from the markup.
var (
	markupProperties = []property{
		lostToEntryPage, lostMediaType, lostInBrowser, lostAssets, lostAllAssets, lostImages, lostCORS, lostOutline, lostSize,
		lostMarkupText, strayOutput, cutDocument,
	}
	renderedProperties = []property{
		lostToEntryPage, lostToLoginForm, lostFiles, newException, lostCORS, lostStyles, lostText, lostToOverlay, lostData, strayOutput,
		caughtException, blankWindow, cutDocument,
	}
)

// minorSymptoms leave a page the same page, so accepting one does not end its comparison.
var minorSymptoms = []string{comparison.LostAsset, comparison.LostCORS, comparison.NewException}

// firstLoss compares a reference from stable with the canary's. It returns the first loss
// that is not accepted, or nil.
func firstLoss(stable, canary *view, accepted func(symptom string) bool) *loss {
	var losses []*loss
	properties := markupProperties
	if stable.isRendered() && canary.isRendered() {
		properties = renderedProperties
	}
	if stable.succeeded() && canary.succeeded() {
		for _, property := range properties {
			losses = append(losses, property(stable, canary))
		}
	} else {
		losses = append(losses, lostResponse(stable, canary))
	}
	for _, l := range losses {
		switch {
		case l == nil:
		case !accepted(l.symptom):
			return l
		case !slices.Contains(minorSymptoms, l.symptom):
			return nil // it is another page, which differs in other ways too
		}
	}
	return nil
}

// lostResponse compares two responses of which one has no content.
func lostResponse(stable, canary *view) *loss {
	symptom := canary.symptom
	newlyLocal := canary.redirectKind() == classify.ToLocalhost && stable.redirectKind() != classify.ToLocalhost
	// The target of such a redirect may work, but is not safe to request.
	unfollowed := canary.redirect != nil && (canary.redirectKind() == classify.WithinSite || canary.redirectKind() == stable.redirectKind())
	switch {
	case canary.excused, canary.rateLimited(), unfollowed:
		return nil
	case !stable.succeeded() && symptom != classify.Failure && !newlyLocal:
		return nil
	case symptom == classify.None: // such as 304, which no request asked for
		symptom = classify.ClientError
	}
	return &loss{symptom: symptom.String(), what: canary.describe()}
}

func lostMediaType(stable, canary *view) *loss {
	if stable.mediaType == "" || family(stable.mediaType) == family(canary.mediaType) {
		return nil
	}
	what := fmt.Sprintf("returns %.64s", canary.mediaType)
	if canary.mediaType == "" {
		what = "returns no media type"
	}
	return &loss{comparison.LostMediaType, what, fmt.Sprintf("returns %.64s", stable.mediaType)}
}

// family gives equivalent media types one name.
func family(mediaType string) string {
	switch {
	case isJSON(mediaType):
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
func lostAssets(stable, canary *view) *loss {
	if stable.loaded.working == 0 {
		return nil
	}
	for _, a := range canary.loaded.broken {
		alike := func(other brokenAsset) bool {
			return discover.TopDirectory(other.path) == discover.TopDirectory(a.path)
		}
		if !slices.ContainsFunc(stable.loaded.broken, alike) {
			return &loss{symptom: comparison.LostAsset, what: fmt.Sprintf("loads %.120s, which %s", a.path, a.problem)}
		}
	}
	return nil
}

// lostAllAssets finds a server's own page, such as a directory listing, in place of an application.
// A page that has grown may have inlined its assets.
func lostAllAssets(stable, canary *view) *loss {
	hadScripts := stable.loaded.working > 0 && slices.ContainsFunc(stable.assets, asset.isScript)
	const inlinedSize = 8 << 10
	mayHaveAssets := len(canary.assets) > 0 || canary.size > stable.size+inlinedSize
	if !hadScripts || mayHaveAssets || isOtherPage(stable, canary) {
		return nil
	}
	return &loss{comparison.LostAsset, "loads no script or style sheet", fmt.Sprintf("loads %d", len(stable.assets))}
}

func lostOutline(stable, canary *view) *loss {
	before, after := stable.outline, canary.outline
	switch {
	case before.kind == "", canary.truncated:
	case after.kind == "":
		return &loss{comparison.LostMediaType, "returns invalid JSON", "returns " + before.kind}
	case after.kind != before.kind:
		return &loss{comparison.LostMediaType, "returns " + after.kind, "returns " + before.kind}
	case before.hasData && !after.hasData && after.hasErrors:
		return &loss{symptom: classify.GraphQLError.String(), what: "returns GraphQL errors in place of its data"}
	case before.hasItems && after.emptyLists && !after.hasItems:
		return &loss{classify.Empty.String(), "returns an empty JSON list", "has items"}
	}
	return nil
}

// lostSize does not apply to two lists with items, whose lengths are values.
func lostSize(stable, canary *view) *loss {
	// A link often leads to a list or an export, which may become shorter.
	hasItems := canary.outline.hasItems || canary.linked && canary.size >= linkedSize
	shrank := stable.size >= minSize && 4*canary.size < stable.size && !hasItems
	vanished := stable.size > 0 && canary.size == 0
	// The size of a page says nothing if its scripts render all of it.
	isShell := canary.explored && canary.isShell() && slices.ContainsFunc(canary.assets, asset.isScript)
	if isShell && (stable.isShell() || hasNewScript(stable, canary)) {
		return nil
	}
	if !shrank && !vanished || isOtherPage(stable, canary) {
		return nil
	}
	return &loss{classify.Empty.String(), fmt.Sprintf("returns only %d bytes", canary.size), fmt.Sprintf("returns %d", stable.size)}
}
