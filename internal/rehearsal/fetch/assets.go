package fetch

import (
	"net/url"
	"slices"
	"strings"

	"golang.org/x/net/html/atom"

	"github.com/dodona-project/dodona/internal/browser"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
)

// maxReferences is how many assets a page or a module contributes.
const maxReferences = 100

type assetKind int

const (
	script assetKind = iota
	module
	mappedModule // on a page with an import map, which can change what its imports mean
	styleSheet
	image
)

var browserKinds = [...]classify.AssetKind{
	script: classify.Script, module: classify.Module, mappedModule: classify.Module, styleSheet: classify.StyleSheet,
}

var purposes = [...]browser.Kind{
	script: browser.Script, module: browser.Script, mappedModule: browser.Script, styleSheet: browser.StyleSheet, image: browser.Image,
}

// An Asset is a script, style sheet or image that a page refers to.
type Asset struct {
	URL  *url.URL
	kind assetKind
}

// newAsset replaces a URL that is too long with one that is never requested.
func newAsset(target *url.URL, kind assetKind) Asset {
	if len(target.String()) > discover.MaxURL {
		return Asset{&url.URL{}, kind}
	}
	target.User, target.Fragment = nil, ""
	return Asset{target, kind}
}

// IsScript includes modules.
func (a Asset) IsScript() bool { return purposes[a.kind] == browser.Script }

// referenceOf returns the URL that a browser would load for a script or link element, or "".
func referenceOf(element atom.Atom, a attributes) (string, assetKind) {
	isClassic := !a.noModule && (a.kind == "" || classify.IsJavaScript(a.kind))
	relations := strings.Fields(a.rel)
	switch {
	case element == atom.Script && a.kind == "module":
		return a.src, module
	case element == atom.Script && isClassic:
		return a.src, script
	case slices.Contains(relations, "stylesheet"):
		return a.href, styleSheet
	case slices.Contains(relations, "modulepreload"):
		return a.href, module
	}
	return "", script
}
