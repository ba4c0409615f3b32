package fetch

import (
	"context"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/browser"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A page's first maxAssets scripts and style sheets are loaded, until their latency totals assetTime.
const (
	maxAssets = 20
	assetTime = 10 * time.Second
)

// maxCachedAssets matters for a site that gives its scripts another URL on every page.
const maxCachedAssets = 2000

// OnOwnMachine is the problem of a URL that names localhost.
const OnOwnMachine = "is on the visitor's own machine"

// LoadedAssets is what loading the assets of a page has shown.
type LoadedAssets struct {
	Working    int
	Broken     []BrokenAsset
	Images     []File
	Latency    time.Duration
	Incomplete bool // because of maxAssets or assetTime

	// Each is true if it applies to any asset.
	RateLimited, Throttled, Unreachable, Failed bool
	Disturbed                                   bool // it has failed, but will be retried
}

// A BrokenAsset is one that a browser could not use.
type BrokenAsset struct {
	Path, Problem string
	IsScript      bool
}

// An assetKey includes the kind, because a browser requires another media type for each.
type assetKey struct {
	endpoint, url string
	kind          assetKind
	loggedIn      bool
}

// An assetResult is shared by all pages that load an asset from one endpoint.
type assetResult struct {
	Response
	problem string // why a browser could not use it, or ""
	imports []Asset
	retries Retries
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

// LoadAssets requests a page's own assets from the endpoint that served it, and then their imports.
func (v *Variant) LoadAssets(ctx context.Context, w *View) {
	w.Loaded = LoadedAssets{}
	if !w.crawled {
		defer v.loadImages(ctx, w)
	}
	seen := map[assetKey]bool{}
	tested := 0
	for queue := slices.Clone(w.Assets); len(queue) > 0; queue = queue[1:] {
		a := queue[0]
		key := assetKey{w.Endpoint, a.URL.String(), a.kind, w.loggedIn}
		if seen[key] || w.crawled && !a.IsScript() {
			continue
		}
		seen[key] = true
		if tested == maxAssets || w.Loaded.Latency >= assetTime {
			w.Loaded.Incomplete = true
			return
		}
		if result := v.testAsset(ctx, w, a, key); result != nil {
			tested++
			queue = append(queue, result.imports...)
			w.Loaded.add(assetName(w.URL, a.URL), a.IsScript(), result)
		}
	}
}

// loadImages requests the images that the explore setting has found.
func (v *Variant) loadImages(ctx context.Context, w *View) {
	for _, a := range w.images {
		result := v.testAsset(ctx, w, a, assetKey{w.Endpoint, a.URL.String(), a.kind, w.loggedIn})
		if result == nil || result.Redirect != nil || result.Throttled() {
			continue
		}
		resource := browser.Resource{Kind: browser.Image, URL: a.URL, Status: result.Status, Problem: result.problem}
		f := NewFile(w.URL, resource)
		f.Route = f.Name // a sample says nothing about the other images of a route
		w.Loaded.Images = append(w.Loaded.Images, f)
	}
}

// HasBroken reports whether any asset or image is broken.
func (l *LoadedAssets) HasBroken() bool {
	return len(l.Broken) > 0 || slices.ContainsFunc(l.Images, File.IsBroken)
}

// BrokenFiles lists the page's own scripts and style sheets that fail, with or without the browser.
func (w *View) BrokenFiles() []BrokenAsset {
	broken := slices.Clone(w.Loaded.Broken)
	if !w.IsRendered() {
		return broken
	}
	for _, f := range w.Shown.Files {
		isCode := f.Kind == browser.Script || f.Kind == browser.StyleSheet
		if isCode && f.IsBroken() && !f.Foreign {
			broken = append(broken, BrokenAsset{f.Name, f.Problem, f.Kind == browser.Script})
		}
	}
	return broken
}

func assetName(page, asset *url.URL) string {
	if classify.SameHost(page, asset) {
		return asset.EscapedPath()
	}
	return asset.Scheme + "://" + asset.Host + asset.EscapedPath()
}

func (l *LoadedAssets) add(name string, isScript bool, a *assetResult) {
	l.Throttled = l.Throttled || a.Throttled()
	l.Failed = l.Failed || a.requests > 0 && a.Transient()
	l.Unreachable = l.Unreachable || a.Unreachable()
	l.Disturbed = l.Disturbed || a.requests > 0 && !a.isFinal()
	switch {
	case a.Redirect != nil: // it may lead to a CDN
	case a.RateLimited():
		l.RateLimited = true
	case a.problem == "":
		l.Working++
	default:
		l.Broken = append(l.Broken, BrokenAsset{name, a.problem, isScript})
	}
}

// testAsset returns nil for an asset that the rehearsal must not request.
func (v *Variant) testAsset(ctx context.Context, w *View, a Asset, key assetKey) *assetResult {
	exclude := v.Settings.Exclude
	isStatic := classify.StaticExtension(a.URL.Path) != "" // its name may contain a hash, or any word
	isRequired := v.explorer.Explores && a.kind != image   // every visitor of the page requests it
	mayHaveAnyName := isStatic || isRequired
	allowed := mayHaveAnyName && !safepath.Excluded(a.URL.Path, exclude) || safepath.Safe(a.URL.Path, exclude)
	switch {
	case classify.IsLocal(a.URL) && !classify.IsLocal(w.URL):
		return &assetResult{problem: OnOwnMachine}
	case !allowed, classify.LeavesSite(w.URL, a.URL):
		return nil
	case a.URL.Scheme != w.URL.Scheme && a.kind != image:
		return &assetResult{problem: "browsers block on an HTTPS page, because its URL has http://"}
	}
	result := v.assets[key]
	if result == nil {
		if len(v.assets) >= maxCachedAssets {
			maps.DeleteFunc(v.assets, func(_ assetKey, a *assetResult) bool { return a.isFinal() || w.crawled })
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

func (v *Variant) requestAsset(ctx context.Context, w *View, a Asset, result *assetResult) {
	limit := int64(classify.AssetHead)
	if a.kind == module {
		limit = moduleHead
	}
	r := v.Get(ctx, w.Endpoint, a.URL, &Target{Page: &donav1.Page{MediaType: "*/*"}, purpose: purposes[a.kind], LoggedIn: w.loggedIn}, limit)
	result.problem = ""
	switch {
	case r.Redirect != nil:
	case !r.Succeeded():
		result.problem = r.Describe()
	case v.explorer.Explores && isErrorPage(a.kind, r.Body):
		result.problem = "returns HTML"
	case a.kind != image:
		result.problem = classify.AssetProblem(browserKinds[a.kind], r.header, r.Body)
	}
	if result.problem == "" && a.kind == module {
		result.imports, result.problem = findImports(r.URL, r.Body)
	}
	if result.problem != "" {
		result.retries.Add(&r)
	}
	r.Body, r.header = nil, nil
	result.Response = r
}

var (
	// A script or a style sheet may start with "<!--", and an SVG image with other tags.
	anyTag      = regexp.MustCompile(`^\s*<(?i:!doctype|[a-z])`)
	documentTag = regexp.MustCompile(`^\s*<(?i:!doctype html|html)`)
)

// isErrorPage reports whether the first bytes of an asset are HTML, whatever its media type.
func isErrorPage(kind assetKind, head []byte) bool {
	if kind == image {
		return documentTag.Match(head)
	}
	return anyTag.Match(head)
}
