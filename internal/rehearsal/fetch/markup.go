package fetch

import (
	"bytes"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/html"
	"golang.org/x/net/html/atom"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
)

// The limits of one page.
const (
	maxAnchors = 10_000
	maxLinks   = 500 // that are compared with the other version's
	maxImages  = 3
)

// Markup is what a page shows as far as its HTML reveals.
type Markup struct {
	Text   Text
	Lines  []string // with KeepLines
	Links  []*url.URL
	images []Asset

	Refresh *url.URL // the target of a meta refresh
	base    *url.URL // nil if it is too long
	anchors []discover.Anchor

	textSize     int
	hasContent   bool // any text, link, media or control
	hasLinks     bool
	Inputs       int // password fields, and forms that are posted
	NoFollow     bool
	StrayText    bool // it has text before its doctype
	Complete     bool // it has the end tag of the body or the document
	OpenElements int  // those that require an end tag, and have none
}

// A depth is how much of a page's markup is read.
type depth int

const (
	structureOnly depth = iota
	withText
	withLines
)

var (
	noFollow      = regexp.MustCompile(`(?i)\bnofollow\b|^none$`)
	refreshTarget = regexp.MustCompile(`(?i)^[\d.\s]*[;,]\s*url\s*=\s*['"]?([^'"]+)`)
)

// A markupReader reads a document in one pass.
type markupReader struct {
	Markup
	assets     []Asset
	hasScripts bool

	page         *url.URL
	depth        depth
	tokens       *html.Tokenizer
	fragments    strings.Builder // a line for each piece of text
	blocks       strings.Builder // a line for each paragraph
	open         map[atom.Atom]int
	unseen       int // the nesting of elements whose content is not shown
	hasDoctype   bool
	hasImportMap bool
}

func readMarkup(page *url.URL, header http.Header, body []byte, d depth) *markupReader {
	m := &markupReader{page: page, depth: d, tokens: html.NewTokenizer(bytes.NewReader(body)), open: map[atom.Atom]int{}}
	m.base = page
	m.NoFollow = slices.ContainsFunc(header.Values("X-Robots-Tag"), noFollow.MatchString)
	m.hasImportMap = bytes.Contains(body, []byte("importmap"))
	for token := m.tokens.Next(); token != html.ErrorToken; token = m.tokens.Next() {
		switch token {
		case html.TextToken:
			m.readText()
		case html.DoctypeToken:
			m.StrayText = m.StrayText || !m.hasDoctype && m.textSize > 0
			m.hasDoctype = true
		case html.StartTagToken, html.SelfClosingTagToken, html.EndTagToken:
			m.readTag(token)
		}
	}
	m.hasLinks = len(m.anchors) > 0
	m.hasContent = m.hasContent || m.textSize > 0 || m.hasLinks
	if d >= withText {
		m.Text, m.Lines = textOf(m.fragments.String()), linesOf(m.blocks.String())
	}
	return m
}

func (m *markupReader) readText() {
	if m.unseen > 0 {
		return
	}
	m.textSize += len(bytes.TrimLeft(bytes.TrimSpace(m.tokens.Raw()), "\ufeff \t\r\n"))
	if m.depth < withText {
		return
	}
	content := m.tokens.Text()
	m.fragments.Write(content)
	m.fragments.WriteByte('\n')
	if m.depth < withLines {
		return
	}
	if m.open[atom.Pre] == 0 && bytes.IndexByte(content, '\n') >= 0 {
		content = bytes.ReplaceAll(content, []byte("\n"), []byte(" "))
	}
	m.blocks.Write(content)
}

func (m *markupReader) readTag(token html.TokenType) {
	name, hasAttributes := m.tokens.TagName()
	element := atom.Lookup(name)
	if m.depth == withLines {
		m.blocks.WriteString(separatorOf(element))
	}
	if token == html.EndTagToken {
		m.Complete = m.Complete || element == atom.Html || element == atom.Body
		m.nest(element, -1)
		return
	}
	m.hasScripts = m.hasScripts || element == atom.Script
	m.hasContent = m.hasContent || isContent(element)
	if hasAttributes && m.open[atom.Template] == 0 && m.base != nil {
		m.readElement(element)
	}
	if token == html.StartTagToken {
		m.nest(element, 1)
	}
}

// nest opens or closes an element. It ignores an end tag that has no start tag.
func (m *markupReader) nest(element atom.Atom, step int) {
	if !requiresEndTag(element) || m.open[element]+step < 0 {
		return
	}
	m.open[element] += step
	m.OpenElements += step
	if isUnseen(element) {
		m.unseen += step
	}
}

func (m *markupReader) readElement(element atom.Atom) {
	switch element {
	case atom.A:
		m.readAnchor(attributesOf(m.tokens))
	case atom.Base:
		m.readBase(attributesOf(m.tokens).href)
	case atom.Meta:
		m.readMeta(attributesOf(m.tokens))
	case atom.Script, atom.Link:
		m.readAsset(referenceOf(element, attributesOf(m.tokens)))
	case atom.Img:
		m.readImage(attributesOf(m.tokens).src)
	case atom.Form, atom.Input:
		if a := attributesOf(m.tokens); a.method == "post" || a.kind == "password" {
			m.Inputs++
		}
	}
}

// readBase uses only the first base element, as browsers do.
func (m *markupReader) readBase(reference string) {
	if reference == "" || m.base != m.page {
		return
	}
	if len(reference) > discover.MaxURL {
		m.base, m.anchors = nil, nil
	} else if target, err := m.page.Parse(reference); err == nil {
		m.base = target
	}
}

func (m *markupReader) readAnchor(a attributes) {
	reference, _, _ := strings.Cut(a.href, "#") // only a browser can open the route in a fragment
	if a.isAction || len(m.anchors) == maxAnchors {
		return
	}
	anchor := discover.Anchor{Reference: reference, NoFollow: a.rel != "" && noFollow.MatchString(a.rel)}
	if reference != "" {
		m.anchors = append(m.anchors, anchor)
	}
	if m.depth < withText || anchor.NoFollow || len(m.Links) == maxLinks {
		return
	}
	if target := resolve(m.base, a.href); target != nil {
		target.Fragment = ""
		m.Links = append(m.Links, target)
	}
}

func (m *markupReader) readMeta(a attributes) {
	m.NoFollow = m.NoFollow || a.name == "robots" && noFollow.MatchString(a.content)
	if a.name != "refresh" || len(m.anchors) == maxAnchors {
		return
	}
	if match := refreshTarget.FindStringSubmatch(a.content); match != nil {
		m.anchors = append(m.anchors, discover.Anchor{Reference: match[1]})
		m.Refresh = resolve(m.base, match[1])
	}
}

func (m *markupReader) readAsset(reference string, kind assetKind) {
	if reference == "" || len(m.assets) == maxReferences {
		return
	}
	if kind == module && m.hasImportMap {
		kind = mappedModule
	}
	if target, err := m.base.Parse(reference); err == nil {
		m.assets = append(m.assets, newAsset(target, kind))
	}
}

func (m *markupReader) readImage(reference string) {
	if m.depth < withText || len(m.images) == maxImages {
		return
	}
	if target := resolve(m.base, reference); target != nil && classify.StaticExtension(target.Path) != "" {
		m.images = append(m.images, newAsset(target, image))
	}
}

// resolve returns nil unless a reference leads to the same site, or to the visitor's own machine.
func resolve(base *url.URL, reference string) *url.URL {
	target := discover.Resolve(base, reference)
	if target == nil || !classify.SameHost(base, target) && !classify.IsLocal(target) {
		return nil
	}
	return target
}
