package rehearsal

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

const onOwnMachine = "is on the visitor's own machine"

// loadedAssets is what loading the assets of a page has shown.
type loadedAssets struct {
	working    int
	broken     []brokenAsset
	images     []file
	latency    time.Duration
	incomplete bool // because of maxAssets or assetTime

	// Each is true if it applies to any asset.
	rateLimited, throttled, unreachable, failed bool
	disturbed                                   bool // it has failed, but will be retried
}

// A brokenAsset is one that a browser could not use.
type brokenAsset struct {
	path, problem string
	isScript      bool
}

// An assetKey includes the kind, because a browser requires another media type for each.
type assetKey struct {
	endpoint, url string
	kind          assetKind
	loggedIn      bool
}

// An assetResult is shared by all pages that load an asset from one endpoint.
type assetResult struct {
	response
	problem string // why a browser could not use it, or ""
	imports []asset
	retries retries
}

// isFinal reports whether an asset works, or has failed too often for a disturbance.
func (a *assetResult) isFinal() bool {
	limit := briefRetries - 1
	if a.transient() {
		limit = patientRetries
	}
	return a.problem == "" || a.retries.failures >= limit
}

func (v *variant) forgetBrokenAssets(endpoint string) {
	maps.DeleteFunc(v.assets, func(key assetKey, a *assetResult) bool { return key.endpoint == endpoint && a.problem != "" })
}

// forgetWorkingAssets does so only once for pages that are confirmed at about the same time.
func (v *variant) forgetWorkingAssets(interval time.Duration) {
	if time.Since(v.assetsForgotten) > interval {
		v.assetsForgotten = time.Now()
		v.files.clear()
		maps.DeleteFunc(v.assets, func(_ assetKey, a *assetResult) bool { return a.problem == "" })
	}
}

// loadAssets requests a page's own assets from the endpoint that served it, and then their imports.
func (v *variant) loadAssets(ctx context.Context, w *view) {
	w.loaded = loadedAssets{}
	if !w.crawled {
		defer v.loadImages(ctx, w)
	}
	seen := map[assetKey]bool{}
	tested := 0
	for queue := slices.Clone(w.assets); len(queue) > 0; queue = queue[1:] {
		a := queue[0]
		key := assetKey{w.endpoint, a.url.String(), a.kind, w.loggedIn}
		if seen[key] || w.crawled && !a.isScript() {
			continue
		}
		seen[key] = true
		if tested == maxAssets || w.loaded.latency >= assetTime {
			w.loaded.incomplete = true
			return
		}
		if result := v.testAsset(ctx, w, a, key); result != nil {
			tested++
			queue = append(queue, result.imports...)
			w.loaded.add(assetName(w.url, a.url), a.isScript(), result)
		}
	}
}

// loadImages requests the images that the explore setting has found.
func (v *variant) loadImages(ctx context.Context, w *view) {
	for _, a := range w.images {
		result := v.testAsset(ctx, w, a, assetKey{w.endpoint, a.url.String(), a.kind, w.loggedIn})
		if result == nil || result.redirect != nil || result.throttled() {
			continue
		}
		resource := browser.Resource{Kind: browser.Image, URL: a.url, Status: result.status, Problem: result.problem}
		f := newFile(w.url, resource)
		f.route = f.name // a sample says nothing about the other images of a route
		w.loaded.images = append(w.loaded.images, f)
	}
}

// hasBroken reports whether any asset or image is broken.
func (l *loadedAssets) hasBroken() bool {
	return len(l.broken) > 0 || slices.ContainsFunc(l.images, file.isBroken)
}

// brokenFiles lists the page's own scripts and style sheets that fail, with or without the browser.
func (w *view) brokenFiles() []brokenAsset {
	broken := slices.Clone(w.loaded.broken)
	if !w.isRendered() {
		return broken
	}
	for _, f := range w.shown.files {
		isCode := f.Kind == browser.Script || f.Kind == browser.StyleSheet
		if isCode && f.isBroken() && !f.foreign {
			broken = append(broken, brokenAsset{f.name, f.Problem, f.Kind == browser.Script})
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

func (l *loadedAssets) add(name string, isScript bool, a *assetResult) {
	l.throttled = l.throttled || a.throttled()
	l.failed = l.failed || a.requests > 0 && a.transient()
	l.unreachable = l.unreachable || a.unreachable()
	l.disturbed = l.disturbed || a.requests > 0 && !a.isFinal()
	switch {
	case a.redirect != nil: // it may lead to a CDN
	case a.rateLimited():
		l.rateLimited = true
	case a.problem == "":
		l.working++
	default:
		l.broken = append(l.broken, brokenAsset{name, a.problem, isScript})
	}
}

// testAsset returns nil for an asset that the rehearsal must not request.
func (v *variant) testAsset(ctx context.Context, w *view, a asset, key assetKey) *assetResult {
	exclude := v.settings.Exclude
	isStatic := classify.StaticExtension(a.url.Path) != "" // its name may contain a hash, or any word
	isRequired := v.explorer.on && a.kind != image         // every visitor of the page requests it
	allowed := (isStatic || isRequired) && !safepath.Excluded(a.url.Path, exclude) || safepath.Safe(a.url.Path, exclude)
	switch {
	case classify.IsLocal(a.url) && !classify.IsLocal(w.url):
		return &assetResult{problem: onOwnMachine}
	case !allowed, classify.LeavesSite(w.url, a.url):
		return nil
	case a.url.Scheme != w.url.Scheme && a.kind != image:
		return &assetResult{problem: "browsers block on an HTTPS page, because its URL has http://"}
	}
	result := v.assets[key]
	if result == nil {
		if len(v.assets) >= maxCachedAssets {
			maps.DeleteFunc(v.assets, func(_ assetKey, a *assetResult) bool { return a.isFinal() || w.crawled })
		}
		result = &assetResult{}
		v.assets[key] = result
	} else if !result.unreachable() && (result.isFinal() || !result.retries.isDue()) {
		return result
	}
	v.requestAsset(ctx, w, a, result)
	w.loaded.latency += result.latency
	return result
}

func (v *variant) requestAsset(ctx context.Context, w *view, a asset, result *assetResult) {
	limit := int64(classify.AssetHead)
	if a.kind == module {
		limit = moduleHead
	}
	r := v.get(ctx, w.endpoint, a.url, &pageTarget{Page: &donav1.Page{MediaType: "*/*"}, purpose: purposes[a.kind], loggedIn: w.loggedIn}, limit)
	result.problem = ""
	switch {
	case r.redirect != nil:
	case !r.succeeded():
		result.problem = r.describe()
	case v.explorer.on && isErrorPage(a.kind, r.body):
		result.problem = "returns HTML"
	case a.kind != image:
		result.problem = classify.AssetProblem(browserKinds[a.kind], r.header, r.body)
	}
	if result.problem == "" && a.kind == module {
		result.imports, result.problem = findImports(r.url, r.body)
	}
	if result.problem != "" {
		result.retries.add(&r)
	}
	r.body, r.header = nil, nil
	result.response = r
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
