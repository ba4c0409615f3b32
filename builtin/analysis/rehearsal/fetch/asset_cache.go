package fetch

import (
	"context"
	"hash/crc32"
	"maps"
	"math"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxCachedAssets matters for a site that has other files on every page.
const maxCachedAssets = 4000

// An assetKey includes the kind, because a browser requires another media type for each.
type assetKey struct {
	endpoint, url string
	kind          markup.Kind
	loggedIn      bool
}

func keyOf(w *View, a Asset) assetKey {
	return assetKey{w.Endpoint, a.URL.String(), a.Kind, w.loggedIn}
}

// An assetResult is shared by all pages that load an asset from one endpoint.
type assetResult struct {
	Response
	problem string // why a browser could not use it, or ""
	imports []Asset
	retries Retries
}

func (a *assetResult) fileOf(page *url.URL, asset Asset) CheckedFile {
	return CheckedFile{asset, assetName(page, asset.URL), a.problem, a.Status}
}

// isFinal reports whether an asset works, or has failed too often for a disturbance.
func (a *assetResult) isFinal() bool {
	limit := BriefRetries - 1
	if a.Transient() {
		limit = PatientRetries
	}
	return a.problem == "" || a.retries.Failures >= limit
}

// ForgetBrokenAssets makes the next page request them again.
func (v *Variant) ForgetBrokenAssets(endpoint string) {
	maps.DeleteFunc(v.assets, func(key assetKey, a *assetResult) bool { return key.endpoint == endpoint && a.problem != "" })
}

// ForgetWorkingAssets does so only once for pages that are confirmed at about the same time.
func (v *Variant) ForgetWorkingAssets(interval time.Duration) {
	if time.Since(v.assetsForgotten) > interval {
		v.assetsForgotten = time.Now()
		v.files.clear()
		maps.DeleteFunc(v.assets, func(_ assetKey, a *assetResult) bool { return a.problem == "" })
	}
}

// mayRequest reports whether a file of a page is safe to request.
func (v *Variant) mayRequest(ctx context.Context, w *View, a Asset) bool {
	e := v.explorer
	isStatic := classify.StaticExtension(strings.ToLower(a.URL.Path)) != "" // its name may contain a hash, or any word
	switch {
	case safepath.Excluded(a.URL.Path, v.Settings.Exclude):
		return false
	case a.Kind.IsCode(): // every visitor of the page requests it
		return isStatic || e.Explores || safepath.Safe(a.URL.Path, nil)
	case a.Kind.IsImage():
		return isStatic || e.Static
	}
	isFile := a.Kind == markup.Download || safepath.IsDownload(a.URL.Path) || e.Static
	mayFollow := !w.loggedIn && e.MayDownload != nil
	return isFile && mayFollow && e.MayDownload(ctx, w, a.URL)
}

// testAsset returns nil for an asset that the rehearsal must not request.
func (v *Variant) testAsset(ctx context.Context, w *View, a Asset) *assetResult {
	isOnOwnMachine := classify.IsLocal(a.URL) && !classify.IsLocal(w.URL)
	switch {
	case isOnOwnMachine:
		return &assetResult{problem: OnOwnMachine}
	case classify.LeavesSite(w.URL, a.URL), !v.mayRequest(ctx, w, a):
		return nil
	case a.URL.Scheme != w.URL.Scheme && a.Kind.IsCode():
		return &assetResult{problem: "browsers block on an HTTPS page, because its URL has http://"}
	}
	key := keyOf(w, a)
	result := v.assets[key]
	if result == nil {
		if len(v.assets) >= maxCachedAssets {
			clear(v.assets)
		}
		result = &assetResult{}
		v.assets[key] = result
	} else if !result.Unreachable() && (result.isFinal() || !result.retries.IsDue()) {
		return result
	}
	v.requestAsset(ctx, w, a, result)
	w.Loaded.Latency += result.Latency
	return result
}

// getAsset sends HEAD for a download or a media file, because a GET may use up a one-time link or
// generate an archive. A GET follows only to confirm a failure, since some servers reject HEAD.
func (v *Variant) getAsset(ctx context.Context, endpoint string, a Asset, loggedIn bool, limit int64) Response {
	target := fileTarget(a.Kind, loggedIn)
	target.usesHEAD = isDownload(a.Kind) && !v.explorer.Static
	first := v.Get(ctx, endpoint, a.URL, target, limit)
	if !target.usesHEAD || !mayBeBroken(&first) {
		return first
	}
	target.usesHEAD = false
	second := v.Get(ctx, endpoint, a.URL, target, limit)
	second.Latency += first.Latency
	return second
}

func fileTarget(kind markup.Kind, loggedIn bool) *Target {
	return &Target{Page: &donav1.Page{MediaType: "*/*"}, purpose: purposeOf(kind), LoggedIn: loggedIn}
}

// mayBeBroken reports whether the response to HEAD for a file is a failure, or may be an error page.
func mayBeBroken(head *Response) bool {
	if head.Succeeded() {
		return head.MediaType == MediaHTML
	}
	return head.Redirect == nil && !head.Throttled() && !head.Unreachable()
}

func (v *Variant) requestAsset(ctx context.Context, w *View, a Asset, result *assetResult) {
	limit := int64(classify.AssetHead)
	if a.Kind == markup.Module {
		limit = moduleHead
	}
	r := v.getAsset(ctx, w.Endpoint, a, w.loggedIn, limit)
	result.problem = ""
	switch {
	case r.Redirect != nil:
	case !r.Succeeded():
		result.problem = r.Describe()
	case v.explorer.Explores && isErrorPage(a.Kind, r.Body):
		result.problem = "returns HTML"
	case a.Kind.IsCode():
		result.problem = classify.AssetProblem(browserKinds[a.Kind], r.header, r.Body)
	case isDownload(a.Kind):
		result.problem = v.replacementOf(ctx, a, &r)
	}
	if result.problem == "" && a.Kind == markup.Module {
		result.imports, result.problem = findImports(r.URL, r.Body)
	}
	top := discover.TopDirectory(a.URL.EscapedPath())
	switch {
	case result.problem == "":
		v.misses[top] = math.MinInt32
	case r.Symptom == classify.NotFound && result.retries.Failures == 0:
		v.misses[top]++
	}
	if result.problem != "" {
		result.retries.Add(&r)
	}
	r.Body, r.header = nil, nil
	result.Response = r
}

// Checksum identifies the content of a public file, up to the size limit. It is 0 if that fails.
func (v *Variant) Checksum(ctx context.Context, endpoint string, a Asset) (checksum uint32, status int) {
	r := v.getAsset(ctx, endpoint, Asset{v.Locate(a.URL), a.Kind}, false, maxBody)
	if !r.Succeeded() {
		return 0, r.Status
	}
	return crc32.ChecksumIEEE(withoutHost(r.Body, r.URL)) | 1, r.Status
}

var (
	// A script or a style sheet may start with "<!--", and an SVG image with other tags.
	anyTag      = regexp.MustCompile(`^\s*<(?i:!doctype|[a-z])`)
	documentTag = regexp.MustCompile(`^\s*<(?i:!doctype html|html)`)
)

// isErrorPage reports whether the first bytes of an asset are HTML, whatever its media type.
func isErrorPage(kind markup.Kind, head []byte) bool {
	if kind.IsCode() {
		return anyTag.Match(head)
	}
	return documentTag.Match(head)
}
