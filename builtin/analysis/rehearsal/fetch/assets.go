package fetch

import (
	"net/url"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// maxReferences is how many scripts and style sheets a page or a module contributes.
const maxReferences = 100

var browserKinds = map[markup.Kind]classify.AssetKind{
	markup.Script: classify.Script, markup.Module: classify.Module, markup.MappedModule: classify.Module, markup.StyleSheet: classify.StyleSheet,
}

func purposeOf(kind markup.Kind) browser.Kind {
	switch {
	case kind.IsScript():
		return browser.Script
	case kind == markup.StyleSheet:
		return browser.StyleSheet
	case kind.IsImage():
		return browser.Image
	}
	return browser.Document
}

// An Asset is a file that a page refers to.
type Asset struct {
	URL  *url.URL
	Kind markup.Kind
}

// newAsset replaces a missing URL with one that is never requested.
func newAsset(target *url.URL, kind markup.Kind) Asset {
	if target == nil {
		return Asset{&url.URL{}, kind}
	}
	target.Fragment = ""
	return Asset{target, kind}
}

// IsScript includes modules.
func (a Asset) IsScript() bool { return a.Kind.IsScript() }

// codeOf returns a page's scripts and style sheets.
func codeOf(page *url.URL, d *markup.Document) (assets []Asset) {
	for _, r := range d.References {
		if r.Kind.IsCode() && len(assets) < maxReferences {
			assets = append(assets, newAsset(r.URL(page), r.Kind))
		}
	}
	return assets
}

// isOtherFile reports whether a reference is to an image, a media file or a download.
func isOtherFile(r markup.Reference) bool {
	isDownload := r.Kind == markup.Download && !r.NoFollow
	return r.Kind.IsImage() || r.Kind == markup.Media || isDownload
}

// near returns nil unless a URL is on the same site as a page, or on the visitor's own machine.
func near(page, target *url.URL) *url.URL {
	if target == nil || !classify.SameHost(page, target) && !classify.IsLocal(target) {
		return nil
	}
	return target
}
