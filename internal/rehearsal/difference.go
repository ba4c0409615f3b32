package rehearsal

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// minSize is the smallest body, in bytes, whose shrinking to anything but nothing counts.
const minSize = 256

// A view is what one variant returned for a page. It has no body.
type view struct {
	response
	size          int
	outline       outline
	assets        []asset // also those on other hosts
	workingAssets int
	brokenAssets  []brokenAsset
}

// view requests a page and, if that is wanted, its assets.
func (v *variant) view(ctx context.Context, p *page, withAssets bool) *view {
	v.nextEndpoint()
	w := &view{response: v.get(ctx, p.url, p.Page, maxBody)}
	switch {
	case !w.succeeded():
	case isJSON(w.mediaType) && !w.truncated:
		w.outline = outlineOf(w.body)
	case w.mediaType == mediaHTML && withAssets:
		w.assets = findAssets(w.url, w.body)
		w.workingAssets, w.brokenAssets = v.loadAssets(ctx, w.url, w.assets)
	}
	w.size, w.body = len(w.body), nil
	return w
}

// A loss is a property of stable's response that the canary's lacks.
type loss struct {
	symptom string
	what    string // continues "GET / on v2"
	stable  string // how stable responds; empty = it works
}

// properties are tested in this order, once both responses have succeeded. Each returns nil
// unless it was lost.
var properties = []func(stable, canary *view) *loss{
	lostToEntryPage, lostMediaType, lostAssets, lostAllAssets, lostCORS, lostOutline, lostSize,
}

// firstLoss compares a successful response of stable with the canary's. It returns the first loss
// that is not accepted, or nil.
func firstLoss(stable, canary *view, accepted func(symptom string) bool) *loss {
	var losses []*loss
	if canary.succeeded() {
		for _, property := range properties {
			losses = append(losses, property(stable, canary))
		}
	} else if !canary.inconclusive() {
		symptom, what := failureOf(&canary.response)
		losses = append(losses, &loss{symptom: symptom.String(), what: what})
	}
	for _, l := range losses {
		switch {
		case l == nil:
		case !accepted(l.symptom):
			return l
		case l.symptom != comparison.LostAsset && l.symptom != comparison.LostCORS:
			return nil // it is another page, which differs in other ways too
		}
	}
	return nil
}

// inconclusive reports whether the rehearsal's own limits kept it from seeing the page.
func (w *view) inconclusive() bool {
	unfollowed := w.redirect != nil && !leavesSite(w.url, w.redirect) && !isEntryPage(w.redirect)
	return unfollowed || w.status == http.StatusTooManyRequests
}

// failureOf describes a response that did not succeed.
func failureOf(r *response) (classify.Symptom, string) {
	switch {
	case errors.Is(r.err, context.DeadlineExceeded):
		return classify.Failure, fmt.Sprintf("does not finish within %s", requestTimeout)
	case r.err != nil:
		return classify.Failure, "gives no valid response"
	case r.loops:
		return classify.RedirectLoop, "redirects in a loop"
	case r.redirect != nil && leavesSite(r.url, r.redirect):
		return classify.Redirect, fmt.Sprintf("redirects to %.100s", r.redirect.Scheme+"://"+r.redirect.Host)
	case r.redirect != nil:
		return classify.Redirect, "redirects to " + routeOf(r.redirect)
	}
	symptom := classify.Call(&donav1.CallOutcome{Code: strconv.Itoa(r.status)}, r.status >= http.StatusInternalServerError)
	if symptom == classify.None { // such as 304, which no request asked for
		symptom = classify.ClientError
	}
	return symptom, fmt.Sprintf("returns %d", r.status)
}

var entryPage = regexp.MustCompile(`(?i)(^|[^a-z])(install(er|ation)?|setup|log[-_]?in|sign[-_]?in|maintenance)($|[^a-z])`)

// isEntryPage reports whether a URL names a page that an application shows instead of its content.
func isEntryPage(u *url.URL) bool { return entryPage.MatchString(u.Path) }

func lostToEntryPage(stable, canary *view) *loss {
	if !isEntryPage(canary.url) || isEntryPage(stable.url) {
		return nil
	}
	return &loss{symptom: classify.Redirect.String(), what: "redirects to " + routeOf(canary.url)}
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
	case isJavaScript(mediaType):
		return "javascript"
	case strings.HasSuffix(mediaType, "xml"):
		return "xml"
	}
	return mediaType
}

// lostAssets ignores the directories in which stable has a broken asset too, because a server in
// front of both variants may serve those.
func lostAssets(stable, canary *view) *loss {
	if stable.workingAssets == 0 {
		return nil
	}
	for _, a := range canary.brokenAssets {
		alike := func(other brokenAsset) bool { return topDirectory(other.path) == topDirectory(a.path) }
		if !slices.ContainsFunc(stable.brokenAssets, alike) {
			return &loss{symptom: comparison.LostAsset, what: fmt.Sprintf("loads %.120s, which %s", a.path, a.problem)}
		}
	}
	return nil
}

// lostAllAssets finds a server's own page, such as a directory listing, in place of an application.
// A page that has grown may have inlined its assets.
func lostAllAssets(stable, canary *view) *loss {
	isScript := func(a asset) bool { return a.kind != styleSheet }
	hadScripts := stable.workingAssets > 0 && slices.ContainsFunc(stable.assets, isScript)
	const inlinedSize = 8 << 10
	if !hadScripts || len(canary.assets) > 0 || canary.size > stable.size+inlinedSize {
		return nil
	}
	return &loss{comparison.LostAsset, "loads no script or style sheet", fmt.Sprintf("loads %d", len(stable.assets))}
}

func topDirectory(urlPath string) string {
	directory, _, _ := strings.Cut(strings.TrimPrefix(urlPath, "/"), "/")
	return directory
}

func lostCORS(stable, canary *view) *loss {
	if !stable.cors || canary.cors {
		return nil
	}
	return &loss{comparison.LostCORS, "lacks the header Access-Control-Allow-Origin", "has it"}
}

func lostOutline(stable, canary *view) *loss {
	before, after := stable.outline, canary.outline
	switch {
	case before.kind == "", canary.truncated:
	case after.kind == "":
		return &loss{comparison.LostMediaType, "returns invalid JSON", "returns " + before.kind}
	case after.kind != before.kind:
		return &loss{comparison.LostMediaType, "returns " + after.kind, "returns " + before.kind}
	case before.hasItems && after.emptyLists && !after.hasItems:
		return &loss{classify.Empty.String(), "returns an empty JSON list", "has items"}
	}
	return nil
}

// lostSize does not apply to two lists with items, whose lengths are values.
func lostSize(stable, canary *view) *loss {
	shrank := stable.size >= minSize && 4*canary.size < stable.size && !canary.outline.hasItems
	vanished := stable.size > 0 && canary.size == 0
	if !shrank && !vanished {
		return nil
	}
	return &loss{classify.Empty.String(), fmt.Sprintf("returns only %d bytes", canary.size), fmt.Sprintf("returns %d", stable.size)}
}
