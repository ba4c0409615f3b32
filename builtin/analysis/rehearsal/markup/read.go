package markup

import (
	"bytes"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"

	"golang.org/x/net/html"
	"golang.org/x/net/html/atom"

	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// An Input is a response with an HTML body.
type Input struct {
	URL    *url.URL
	Header http.Header
	Body   []byte
	Quote  bool // keep the lines and the text of links, for a report
}

// largeBody is the size, in bytes, from which only one page is read at a time. A tree can take
// fifty times the memory of its body.
const largeBody = 256 << 10

var (
	readingLarge sync.Mutex

	noFollow = regexp.MustCompile(`(?i)\bnofollow\b|^none$`)
	noIndex  = regexp.MustCompile(`(?i)\bnoindex\b|^none$`)
)

// A reader collects a Document from a tree.
type reader struct {
	Document
	urls         *resolver
	quote        bool
	hasImportMap bool

	line           []byte
	preformatted   int
	referenceBytes int
	passwords      map[*html.Node]int // by form
	hasBase        bool
	hasDoctype     bool
	hasEnd         bool
}

// Read accepts any body. It is safe for concurrent use.
func Read(in Input) *Document {
	if len(in.Body) >= largeBody {
		readingLarge.Lock()
		defer readingLarge.Unlock()
	}
	whole, queries := decode(in.Body, in.Header.Get("Content-Type"))
	text := limitTags(whole)
	r := &reader{urls: newResolver(in.URL, queries), quote: in.Quote, hasImportMap: bytes.Contains(text, []byte("importmap"))}
	r.Text.Lines, r.passwords = map[uint32]int{}, map[*html.Node]int{}
	for _, directives := range in.Header.Values("X-Robots-Tag") {
		r.readRobots(directives)
	}
	r.readRefresh(in.Header.Get("Refresh"))
	end := finalTag(text)
	r.Complete = end >= 0
	if !r.Complete {
		end = len(text)
	}
	r.readChildren(parse(text, end))
	r.separate('\n')
	if !r.hasEnd && !r.Complete { // it ends within a tag, a comment or a script
		r.OpenElements++
	}
	if len(text) < len(whole) {
		r.Incomplete, r.Complete = true, true
	}
	for _, count := range r.passwords {
		r.HasLoginForm = r.HasLoginForm || count == 1
	}
	r.StrayText = !r.hasDoctype && hasStrayText(text)
	r.HasContent = r.HasContent || r.Text.Length > 0 || r.HasLinks
	slices.Sort(r.Anchors)
	document := r.Document // so that the result does not refer to the tree
	return &document
}

func (r *reader) readChildren(parent *html.Node) {
	for n := parent.FirstChild; n != nil; n = n.NextSibling {
		switch n.Type {
		case html.TextNode:
			r.readText(n.Data)
		case html.ElementNode:
			r.HasBody = r.HasBody || parent.DataAtom == atom.Body
			r.readElement(n)
		case html.DoctypeNode:
			r.hasDoctype = true
		case html.CommentNode:
			r.readComment(n)
		}
	}
}

func (r *reader) readComment(n *html.Node) {
	if n.Data != endMark {
		return
	}
	r.hasEnd = true
	for open := range n.Ancestors() {
		if requiresEndTag(open.DataAtom) {
			r.OpenElements++
		}
	}
}

func (r *reader) readText(text string) {
	r.Text.addLines(text)
	r.HasBody = r.HasBody || r.Text.Length > 0
	if !r.quote {
		return
	}
	for r.preformatted > 0 && strings.Contains(text, "\n") {
		var line string
		line, text, _ = strings.Cut(text, "\n")
		r.line = append(r.line, line...)
		r.separate('\n')
	}
	r.line = append(r.line, text...)
}

// separate ends a word or a line.
func (r *reader) separate(separator byte) {
	switch {
	case len(r.line) == 0, separator == 0:
	case separator == ' ':
		r.line = append(r.line, ' ')
	default:
		if line := bytes.TrimSpace(r.line); len(line) > 0 && len(r.Lines) < MaxLines {
			r.Lines = append(r.Lines, singleSpaced(string(line)))
		}
		r.line = r.line[:0]
	}
}

func (r *reader) readElement(n *html.Node) {
	element := n.DataAtom
	r.HasContent = r.HasContent || isContent(element)
	r.HasScripts = r.HasScripts || element == atom.Script
	if len(n.Attr) > 0 {
		r.readAttributes(n)
		r.readReferences(n)
	}
	if element == atom.Title && n.Namespace == "" && r.Title == "" {
		r.Title = textIn(n)
	}
	isShadowRoot := element == atom.Template && has(n, "shadowrootmode")
	if isUnseen(element) && !isShadowRoot {
		return
	}
	separator := separatorOf(element)
	r.separate(separator)
	if element == atom.Pre {
		r.preformatted++
		defer func() { r.preformatted-- }()
	}
	r.readChildren(n)
	r.separate(separator)
}

func (r *reader) readAttributes(n *html.Node) {
	for _, a := range n.Attr {
		switch {
		case a.Key == "id", a.Key == "name" && n.DataAtom == atom.A:
			r.addAnchor(a.Val)
		case a.Key == "class" && IsError(a.Val, attribute(n, "role")):
			r.addError(n)
		}
	}
	switch n.DataAtom {
	case atom.Meta:
		r.readMeta(n)
	case atom.Base:
		if href, found := lookUp(n, "href"); found && !r.hasBase {
			r.hasBase = true
			r.urls.setBase(href)
		}
	case atom.Form:
		if keyword(n, "method") == "post" {
			r.Inputs++
		}
	case atom.Input:
		if keyword(n, "type") == "password" {
			r.addPassword(n)
		}
	}
}

func (r *reader) addAnchor(name string) {
	if len(r.Anchors) == maxAnchors {
		r.Incomplete = true
		return
	}
	r.Anchors = append(r.Anchors, hashOf(name))
}

// addError leaves out a message that is hidden, is part of another, or is quoted as code.
func (r *reader) addError(n *html.Node) {
	isWholePage := n.DataAtom == atom.Body || n.DataAtom == atom.Html
	if len(r.Errors) == maxErrors || isWholePage || isHidden(n) {
		return
	}
	for outer := range n.Ancestors() {
		isCode := outer.DataAtom == atom.Pre || outer.DataAtom == atom.Code
		isPart := len(r.Errors) > 0 && IsError(attribute(outer, "class"), attribute(outer, "role"))
		if isCode || isPart || isHidden(outer) {
			return
		}
	}
	if message := textIn(n); message != "" {
		r.Errors = append(r.Errors, message)
	}
}

func (r *reader) addPassword(n *html.Node) {
	r.Inputs++
	var form *html.Node
	for outer := range n.Ancestors() {
		if isHidden(outer) {
			return
		}
		if outer.DataAtom == atom.Form {
			form = outer
		}
	}
	r.passwords[form]++
}

func (r *reader) readMeta(n *html.Node) {
	content := strings.TrimSpace(attribute(n, "content"))
	switch {
	case keyword(n, "name") == "robots":
		r.readRobots(content)
	case keyword(n, "http-equiv") == "refresh":
		r.readRefresh(content)
	}
}

func (r *reader) readRobots(directives string) {
	r.NoFollow = r.NoFollow || noFollow.MatchString(directives)
	r.NoIndex = r.NoIndex || noIndex.MatchString(directives)
}

// readRefresh uses only the first one, as browsers do.
func (r *reader) readRefresh(content string) {
	reference, delay := classify.ParseRefresh(content)
	if reference == "" || r.Refresh.Target != "" {
		return
	}
	if target, ok := r.urls.resolve(reference); ok {
		r.Refresh = Refresh{target.Target, delay}
	}
}

func (r *reader) readReferences(n *html.Node) {
	switch n.DataAtom {
	case atom.A, atom.Area:
		r.readLink(n)
	case atom.Script:
		r.readScript(n)
	case atom.Link:
		r.readRelation(n)
	case atom.Iframe, atom.Frame:
		r.add(Frame, attribute(n, "src"))
	case atom.Img:
		r.add(Image, attribute(n, "src"))
		r.readCandidates(attribute(n, "srcset"))
	case atom.Source, atom.Video, atom.Audio, atom.Track, atom.Embed:
		r.add(Media, attribute(n, "src"))
		r.add(Image, attribute(n, "poster"))
		r.readCandidates(attribute(n, "srcset"))
	case atom.Object:
		r.add(Media, attribute(n, "data"))
	default:
		if n.Namespace == "svg" && (n.Data == "image" || n.Data == "use") {
			file, _, _ := strings.Cut(attribute(n, "href"), "#")
			r.add(Image, file)
		}
	}
}

func (r *reader) readLink(n *html.Node) {
	href, found := lookUp(n, "href")
	link, ok := r.urls.resolve(href)
	if !found || !ok {
		return
	}
	link.Kind = kindOfLink(link)
	mayGenerateFile := link.Kind == Link && has(n, "download")
	if mayGenerateFile || has(n, "data-method", "data-turbo-method", "data-confirm") {
		link.Kind = Action
	}
	written := strings.TrimSpace(href)
	if written == "" {
		link.Target = ""
	}
	leavesPage := link.Kind != Action && written != "" && written[0] != '#'
	r.HasLinks = r.HasLinks || leavesPage
	if relations := attribute(n, "rel"); relations != "" {
		link.NoFollow = noFollow.MatchString(relations)
	}
	if r.quote {
		link.Text = textIn(n)
	}
	r.keep(link)
}

func (r *reader) readScript(n *html.Node) {
	switch kind := keyword(n, "type"); {
	case kind == "module":
		r.add(Module, attribute(n, "src"))
	case has(n, "nomodule"):
	case kind == "", classify.IsJavaScript(kind):
		r.add(Script, attribute(n, "src"))
	}
}

func (r *reader) readRelation(n *html.Node) {
	switch relations := keyword(n, "rel"); {
	case hasToken(relations, "stylesheet"):
		r.add(StyleSheet, attribute(n, "href"))
	case hasToken(relations, "modulepreload"):
		r.add(Module, attribute(n, "href"))
	case hasToken(relations, "icon"):
		r.add(Icon, attribute(n, "href"))
	}
}

// readCandidates reads a srcset. A URL in it may contain commas, but not end with one.
func (r *reader) readCandidates(list string) {
	for {
		list = strings.TrimLeft(list, ", \t\r\n\f")
		if list == "" {
			return
		}
		end := strings.IndexAny(list, " \t\r\n\f")
		if end < 0 {
			end = len(list)
		}
		candidate := list[:end]
		r.add(Image, strings.TrimRight(candidate, ","))
		list = list[end:]
		if !strings.HasSuffix(candidate, ",") {
			_, list, _ = strings.Cut(list, ",") // after its descriptor
		}
	}
}

func (r *reader) add(kind Kind, reference string) {
	if strings.TrimSpace(reference) == "" {
		return
	}
	if kind == Module && r.hasImportMap {
		kind = MappedModule
	}
	file, ok := r.urls.resolve(reference)
	// A script that is too long to keep, such as a data URL, still shows that the page has one.
	switch {
	case ok:
		r.keep(Reference{Target: file.Target, Kind: kind})
	case kind.IsCode():
		r.keep(Reference{Kind: kind})
	}
}

// keep has room for a page's last scripts even after too many links.
func (r *reader) keep(reference Reference) {
	const reserve = 100
	limit := MaxReferences
	if reference.Kind.IsCode() {
		limit += reserve
	} else {
		r.referenceBytes += len(reference.Target) + len(reference.Text)
	}
	isTooLarge := r.referenceBytes > maxReferenceBytes && !reference.Kind.IsCode()
	if len(r.References) >= limit || isTooLarge {
		r.Incomplete = true
		return
	}
	r.References = append(r.References, reference)
}
