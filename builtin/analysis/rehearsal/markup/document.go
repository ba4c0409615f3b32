// Package markup reads an HTML page as a browser without scripts would, and reduces it to a Document.
// It sends no request, and keeps neither the body nor its tree.
package markup

import (
	"hash/maphash"
	"net/url"
	"slices"
	"strings"
	"time"
)

// The limits of one Document.
const (
	MaxReferences     = 10_000
	maxReferenceBytes = 2 << 20
	maxAnchors        = 10_000
	maxErrors         = 20
	// MaxLines is how many lines of a page are searched for changes.
	MaxLines = 10_000
)

// A Document is everything that a rehearsal knows about the content of a page. It is not modified
// after Read, so both versions can share one.
type Document struct {
	Title string
	Text  Text
	Lines []string // one for each paragraph; only with Input.Quote

	References []Reference // in document order
	Anchors    Anchors
	Errors     []string // the text of its error messages
	Refresh    Refresh
	Incomplete bool // a limit has left out some references or anchors

	NoIndex, NoFollow bool
	Inputs            int  // password fields, and forms that are posted
	HasLoginForm      bool // a form has exactly one password field

	HasScripts bool // also inline ones
	HasLinks   bool
	HasContent bool // any text, link, media or control
	HasBody    bool // the body has any element or text

	StrayText    bool // it has text before its doctype
	Complete     bool // it has the end tag of the body or the document
	OpenElements int  // at its end, of those that require an end tag
}

// A Refresh sends the browser to Target, which is empty if the page has none.
type Refresh struct {
	Target string // as in Reference
	Delay  time.Duration
}

// A Kind is what a browser does with a reference.
type Kind uint8

// The kinds of Reference.
const (
	Link   Kind = iota
	Action      // a link that does something else than open a page
	Download
	Frame
	Script
	Module
	MappedModule // on a page with an import map, which can change what its imports mean
	StyleSheet
	Image
	Icon
	Media
)

var kindNames = [...]string{
	Link: "link", Action: "link", Download: "download", Frame: "frame", Script: "script", Module: "script", MappedModule: "script",
	StyleSheet: "style sheet", Image: "image", Icon: "image", Media: "media file",
}

func (k Kind) String() string { return kindNames[k] }

// IsLink reports whether a visitor can click such a reference.
func (k Kind) IsLink() bool { return k <= Download }

// IsScript includes modules.
func (k Kind) IsScript() bool { return k == Script || k == Module || k == MappedModule }

// IsImage includes the icon of a page.
func (k Kind) IsImage() bool { return k == Image || k == Icon }

// IsCode reports whether a reference is a script or a style sheet.
func (k Kind) IsCode() bool { return k.IsScript() || k == StyleSheet }

// A Reference is a URL in a page.
type Reference struct {
	// Target is a path with its query on the page's own origin, and otherwise an absolute URL. It
	// is empty for a link with an empty href.
	Target   string
	Fragment string // decoded
	Anchor   string // the fragment as a URL has it
	Text     string // of a link; only with Input.Quote
	Kind     Kind
	NoFollow bool
}

// IsLocal reports whether the target is on the page's own origin.
func (r Reference) IsLocal() bool { return strings.HasPrefix(r.Target, "/") }

// URL returns the target without its fragment, or nil unless that is an HTTP or HTTPS URL.
func (r Reference) URL(page *url.URL) *url.URL {
	if r.IsLocal() {
		return parseSerialized(page.Scheme + "://" + page.Host + r.Target)
	}
	return parseSerialized(r.Target)
}

// Anchors has the sorted hashes of the names that a fragment can select.
type Anchors []uint32

// Has reports whether a browser finds a place for a Reference's Anchor. It tries that as it is, and
// then decoded.
func (a Anchors) Has(anchor string) bool {
	decoded := decodeFragment(anchor)
	return a.hasName(anchor) || a.hasName(decoded) || isTop(decoded)
}

func (a Anchors) hasName(name string) bool {
	_, found := slices.BinarySearch(a, hashOf(name))
	return found
}

func isTop(fragment string) bool { return fragment == "" || strings.EqualFold(fragment, "top") }

// NamesAnchor is false for the fragments that scripts or the browser interpret, such as #/orders,
// #page=2 and #:~:text=rye.
func NamesAnchor(fragment string) bool {
	return fragment != "" && !strings.ContainsAny(fragment[:1], "/!:") && !strings.Contains(fragment, "=")
}

var seed = maphash.MakeSeed()

func hashOf(text string) uint32 { return uint32(maphash.String(seed, text)) }

// Summary returns a copy without what only a first comparison requires: the lines, the anchors,
// and the references after the first few hundred.
func (d *Document) Summary() *Document {
	const maxKept = 1000
	short := *d
	short.Lines, short.Anchors = nil, nil
	short.References = slices.Clone(d.References[:min(len(d.References), maxKept)])
	return &short
}
