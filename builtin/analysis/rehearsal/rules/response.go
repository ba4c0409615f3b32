package rules

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/shape"
)

// minSize is the smallest body, in bytes, whose shrinking to anything but nothing counts. A body
// has shrunk if it has less than a quarter of stable's decoded bytes. A smaller one, such as a status
// document, can lose that much through an ordinary change.
const minSize = 256

// linkedSize is the size, in bytes, from which the body of a linked page never counts as too small.
const linkedSize = 1024

// LostResponse compares two responses of which one has no content.
func LostResponse(stable, canary *fetch.View) *Loss {
	symptom := canary.Symptom
	newlyLocal := canary.RedirectKind() == classify.ToLocalhost && stable.RedirectKind() != classify.ToLocalhost
	// The target of such a redirect may work, but is not safe to request.
	unfollowed := canary.Redirect != nil && (canary.RedirectKind() == classify.WithinSite || canary.RedirectKind() == stable.RedirectKind())
	switch {
	case canary.Excused, canary.RateLimited(), unfollowed, HasMovedAway(canary):
		return nil
	case !stable.Succeeded() && symptom != classify.Failure && !newlyLocal:
		return nil
	case symptom == classify.None: // such as 304, which no request asked for
		symptom = classify.ClientError
	}
	return &Loss{Symptom: symptom.String(), What: canary.Describe()}
}

// addedPageFails allows status 503, with which a page can be announced before it opens, and a slow
// response, because nothing shows that it was ever faster.
func addedPageFails(stable, canary *fetch.View) *Loss {
	mayBeIntended := canary.Status == http.StatusServiceUnavailable || errors.Is(canary.Err, context.DeadlineExceeded)
	if canary.Symptom != classify.Failure || mayBeIntended {
		return nil
	}
	return &Loss{Symptom: canary.Symptom.String(), What: canary.Describe(), Stable: stable.Describe()}
}

func lostMediaType(stable, canary *fetch.View) *Loss {
	if stable.MediaType == "" || family(stable.MediaType) == family(canary.MediaType) {
		return nil
	}
	what := fmt.Sprintf("returns %.64s", canary.MediaType)
	if canary.MediaType == "" {
		what = "returns no media type"
	}
	return &Loss{Symptom: comparison.LostMediaType, What: what, Stable: fmt.Sprintf("returns %.64s", stable.MediaType)}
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

func lostOutline(stable, canary *fetch.View) *Loss {
	before, after := stable.Outline, canary.Outline
	switch {
	case before.Kind == "", canary.Truncated:
	case after.Kind == "":
		return &Loss{Symptom: comparison.LostMediaType, What: "returns invalid JSON", Stable: "returns " + before.Kind}
	case after.Kind != before.Kind:
		return &Loss{Symptom: comparison.LostMediaType, What: "returns " + after.Kind, Stable: "returns " + before.Kind}
	case before.HasData && !after.HasData && after.HasErrors:
		return &Loss{Symptom: classify.GraphQLError.String(), What: "returns GraphQL errors in place of its data"}
	case before.HasItems && after.EmptyLists && !after.HasItems:
		return &Loss{Symptom: classify.Empty.String(), What: "returns an empty JSON list", Stable: "has items"}
	}
	return nil
}

// lostSize does not apply to two lists with items, whose lengths are values.
func lostSize(stable, canary *fetch.View) *Loss {
	// A link often leads to a list or an export, which may become shorter.
	hasItems := canary.Outline.HasItems || canary.Linked && canary.Size >= linkedSize
	// A page may have shed markup, or inline styles and images.
	hasAsMuchText := 2*canary.Text.Length >= stable.Text.Length
	keepsText := canary.Explored && stable.Text.Length >= markup.MinText && hasAsMuchText
	hasContent := hasItems || keepsText
	shrank := stable.Size >= minSize && 4*canary.Size < stable.Size && !hasContent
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
	return &Loss{Symptom: classify.Empty.String(), What: fmt.Sprintf("returns only %d bytes", canary.Size), Stable: fmt.Sprintf("returns %d", stable.Size)}
}

// sharesScript ignores the hashes in the names of bundles.
func sharesScript(stable, canary *fetch.View) bool {
	return slices.ContainsFunc(canary.Assets, func(a fetch.Asset) bool {
		isSame := func(old fetch.Asset) bool { return discover.Route(old.URL) == discover.Route(a.URL) }
		return a.IsScript() && slices.ContainsFunc(stable.Assets, isSame)
	})
}
