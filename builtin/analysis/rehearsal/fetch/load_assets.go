package fetch

import (
	"context"
	"net/url"
	"slices"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

const (
	// A page's first maxAssets scripts and style sheets are loaded, and as many other files that no
	// earlier page has loaded. Without pauses, maxUnpacedAssets of each are.
	maxAssets        = 20
	maxUnpacedAssets = 500
	// assetTime limits the total latency of each group.
	assetTime = 10 * time.Second
	// imageSample is how many images show that a page of stable has working ones.
	imageSample = 3
	// After maxMisses files of a top directory, and no working one, stable's visitors are spared more.
	maxMisses = 5
)

// OnOwnMachine is the problem of a URL that names localhost.
const OnOwnMachine = "is on the visitor's own machine"

// LoadedAssets is what loading the files of a page has shown.
type LoadedAssets struct {
	Working    int           // scripts and style sheets
	Broken     []CheckedFile // scripts and style sheets
	Files      []CheckedFile // of every kind
	Others     []CheckedFile // on stable: those that are broken on the canary's page
	Latency    time.Duration
	Incomplete bool // because of a limit

	// Each is true if it applies to any script or style sheet.
	RateLimited, Throttled, Unreachable, Failed bool
	Disturbed                                   bool // it has failed, but will be retried
}

// A CheckedFile is an asset that was requested.
type CheckedFile struct {
	Asset
	Path    string
	Problem string // why a browser could not use it, or ""
	Status  int
}

// IsBroken reports whether a browser could not use the file.
func (f CheckedFile) IsBroken() bool { return f.Problem != "" }

// Describe continues "GET / on v2" for a broken file.
func (f CheckedFile) Describe() string {
	if f.Kind == markup.Download {
		return describeFile("links to", f.Path, f.Problem)
	}
	return describeFile("loads", f.Path, f.Problem)
}

func (v *Variant) assetLimit() int {
	if v.Pacer.unpaced && !v.Pacer.IsThrottled() {
		return maxUnpacedAssets
	}
	return maxAssets
}

// LoadAssets requests a page's own files from the endpoint that served it. For a rendered page, that
// leaves only those that the browser had no need for.
func (v *Variant) LoadAssets(ctx context.Context, w *View) {
	if !w.IsRendered() {
		w.Loaded = LoadedAssets{}
		v.loadCode(ctx, w)
	}
	v.loadOtherFiles(ctx, w, isOtherFile, v.assetLimit())
}

// LoadMarkupAssets is LoadAssets for a page that is compared by its markup, although it was rendered.
func (v *Variant) LoadMarkupAssets(ctx context.Context, w *View) {
	w.Loaded = LoadedAssets{}
	v.loadCode(ctx, w)
	v.loadOtherFiles(ctx, w, isOtherFile, v.assetLimit())
}

// LoadBaseline requests from stable only what shows whether some broken files of the canary worked.
// With needsCode, that includes all of the page's scripts and style sheets.
func (v *Variant) LoadBaseline(ctx context.Context, stable, canary *View, broken []CheckedFile, needsCode bool) {
	stable.Loaded = LoadedAssets{Latency: stable.Loaded.Latency, Throttled: stable.IsRendered() && stable.Loaded.Throttled}
	if needsCode {
		stable.Loaded = LoadedAssets{}
		v.loadCode(ctx, stable)
	}
	if canary.LacksAllImages() {
		images := 0
		v.loadOtherFiles(ctx, stable, func(r markup.Reference) bool {
			if r.Kind == markup.Image {
				images++
			}
			return r.Kind == markup.Image && images <= imageSample
		}, imageSample)
	}
	for _, f := range broken[:min(len(broken), v.assetLimit())] {
		isFutile := !v.Pacer.unpaced && v.misses[discover.TopDirectory(f.Path)] >= maxMisses
		if isFutile || !classify.SameHost(canary.URL, f.URL) {
			continue
		}
		same := *f.URL
		same.Scheme, same.Host = stable.URL.Scheme, stable.URL.Host
		if result := v.testAsset(ctx, stable, Asset{&same, f.Kind}); result != nil && f.URL.Scheme == canary.URL.Scheme {
			stable.Loaded.Others = append(stable.Loaded.Others, result.fileOf(stable.URL, Asset{&same, f.Kind}))
		}
	}
}

// loadCode also follows the imports of modules.
func (v *Variant) loadCode(ctx context.Context, w *View) {
	seen := map[assetKey]bool{}
	tested := 0
	for queue := slices.Clone(w.Assets); len(queue) > 0; queue = queue[1:] {
		a := queue[0]
		key := keyOf(w, a)
		if seen[key] {
			continue
		}
		seen[key] = true
		if tested >= v.assetLimit() || w.Loaded.Latency >= assetTime {
			w.Loaded.Incomplete = true
			return
		}
		if result := v.testAsset(ctx, w, a); result != nil {
			tested++
			queue = append(queue, result.imports...)
			w.Loaded.addCode(result.fileOf(w.URL, a), result)
		}
	}
}

// loadOtherFiles requests up to limit files. It requires the explore setting.
func (v *Variant) loadOtherFiles(ctx context.Context, w *View, selects func(markup.Reference) bool, limit int) {
	if !w.Explored || w.inSession {
		return
	}
	seen := map[string]bool{}
	if w.IsRendered() {
		for _, f := range w.Shown.Files {
			seen[f.URL.RequestURI()] = true
		}
	}
	requested := 0
	var spent time.Duration
	for _, r := range w.References {
		if !selects(r) || seen[r.Target] {
			continue
		}
		seen[r.Target] = true
		a := Asset{near(w.URL, r.URL(w.URL)), r.Kind}
		if a.URL == nil {
			continue
		}
		if requested >= limit || spent >= assetTime {
			w.Loaded.Incomplete = true
			return
		}
		before, latency := v.Requests, w.Loaded.Latency
		result := v.testAsset(ctx, w, a)
		if v.Requests > before {
			requested++
		}
		took := w.Loaded.Latency - latency
		if r.Kind == markup.Download { // one that hangs must not hide the rest
			took = min(took, assetTime/2)
		}
		spent += took
		if result != nil && result.Redirect == nil && !result.Throttled() {
			w.Loaded.Files = append(w.Loaded.Files, result.fileOf(w.URL, a))
		}
	}
}

func (l *LoadedAssets) addCode(f CheckedFile, a *assetResult) {
	l.Throttled = l.Throttled || a.Throttled()
	l.Failed = l.Failed || a.requests > 0 && a.Transient()
	l.Unreachable = l.Unreachable || a.Unreachable()
	l.Disturbed = l.Disturbed || a.requests > 0 && !a.isFinal()
	switch {
	case a.Redirect != nil: // it may lead to a CDN
		return
	case a.RateLimited():
		l.RateLimited = true
		return
	case f.IsBroken():
		l.Broken = append(l.Broken, f)
	default:
		l.Working++
	}
	l.Files = append(l.Files, f)
}

// Serves reports whether a file with a path was found to work.
func (l *LoadedAssets) Serves(path string) bool {
	works := func(f CheckedFile) bool { return f.Path == path && !f.IsBroken() && f.Status/100 == 2 }
	return slices.ContainsFunc(l.Files, works) || slices.ContainsFunc(l.Others, works)
}

// CheckedFiles lists the page's own files that were requested, with or without the browser.
func (w *View) CheckedFiles() []CheckedFile {
	if !w.IsRendered() {
		return w.Loaded.Files
	}
	kinds := map[browser.Kind]markup.Kind{browser.Script: markup.Script, browser.StyleSheet: markup.StyleSheet, browser.Image: markup.Image}
	files := slices.Clone(w.Loaded.Files)
	for _, f := range w.Shown.Files {
		if kind, found := kinds[f.Kind]; found && !f.Foreign {
			files = append(files, CheckedFile{Asset{f.URL, kind}, f.Name, f.Problem, f.Status})
		}
	}
	return files
}

// BrokenFiles is the part of CheckedFiles that fails.
func (w *View) BrokenFiles() (broken []CheckedFile) {
	for _, f := range w.CheckedFiles() {
		if f.IsBroken() {
			broken = append(broken, f)
		}
	}
	return broken
}

// CountImages counts those that were requested without the browser.
func (w *View) CountImages() (working, broken int) {
	for _, f := range w.Loaded.Files {
		switch {
		case f.Kind != markup.Image:
		case f.IsBroken():
			broken++
		default:
			working++
		}
	}
	return working, broken
}

// LacksAllImages reports whether the markup of a page has images, of which none works.
func (w *View) LacksAllImages() bool {
	working, broken := w.CountImages()
	return working == 0 && broken > 0 && !w.IsRendered()
}

// Uses reports whether the markup of a page refers to a path of its own origin.
func (w *View) Uses(path string) bool {
	return slices.ContainsFunc(w.References, func(r markup.Reference) bool {
		return r.Target == path || len(r.Target) > len(path) && r.Target[:len(path)+1] == path+"?"
	})
}

func assetName(page, asset *url.URL) string {
	if classify.SameHost(page, asset) {
		return asset.EscapedPath()
	}
	return asset.Scheme + "://" + asset.Host + asset.EscapedPath()
}
