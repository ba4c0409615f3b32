package markup

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/html"
	"golang.org/x/net/html/atom"
	"golang.org/x/net/html/charset"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
)

const (
	// maxTags limits the memory of a tree.
	maxTags = 120_000
	// endMark becomes a comment where a document ends, so its ancestors are the open elements. Unlike
	// "<!--", this form does not close a comment that it is in.
	endMark = "dodona-end"
)

// Charset returns the name of a page's encoding: the declared one, or else UTF-8 or Windows-1252.
func Charset(body []byte, contentType string) string {
	e, name, _ := charset.DetermineEncoding(body, contentType)
	if e != charmap.Windows1252 { // the library returns this very value only as its default
		return name
	}
	// The library reads 1,024 bytes, and ASCII tells it nothing.
	start := bytes.IndexFunc(body, func(r rune) bool { return r >= utf8.RuneSelf })
	if start < 0 {
		return "utf-8"
	}
	sample := slices.Concat(body[start:min(start+1024, len(body))], []byte(" ")) // it ignores the last character
	_, name, _ = charset.DetermineEncoding(sample, "")
	return name
}

// decode returns a body in UTF-8, and the encoding of its queries unless that is UTF-8 too.
func decode(body []byte, contentType string) (text []byte, queries encoding.Encoding) {
	e, name := charset.Lookup(Charset(body, contentType))
	text = body
	if name != "utf-8" || !utf8.Valid(body) {
		if decoded, err := e.NewDecoder().Bytes(body); err == nil {
			text = decoded
		}
	}
	if !strings.HasPrefix(name, "utf-") {
		queries = e
	}
	return bytes.TrimPrefix(text, []byte("\ufeff")), queries
}

// limitTags cuts a document before its tag number maxTags.
func limitTags(text []byte) []byte {
	if bytes.Count(text, []byte("<")) <= maxTags {
		return text
	}
	end := 0
	for range maxTags {
		end += bytes.IndexByte(text[end:], '<') + 1
	}
	return text[:end-1]
}

// finalTag returns the position of the last end tag of the body, or else of the document, or -1.
func finalTag(text []byte) int {
	final := -1
	for at := len(text); at > 0; {
		at = bytes.LastIndex(text[:at], []byte("</"))
		switch {
		case at < 0:
		case hasPrefixFold(text[at:], "</body"):
			return at
		case hasPrefixFold(text[at:], "</html") && final < 0:
			final = at
		}
	}
	return final
}

func hasPrefixFold(text []byte, prefix string) bool {
	return len(text) >= len(prefix) && bytes.EqualFold(text[:len(prefix)], []byte(prefix))
}

// parse returns the tree of a document, with endMark at a position.
func parse(text []byte, end int) *html.Node {
	marked := func() io.Reader {
		return io.MultiReader(bytes.NewReader(text[:end]), strings.NewReader("<!"+endMark+">"), bytes.NewReader(text[end:]))
	}
	root, err := html.Parse(marked())
	if err != nil {
		root, err = html.Parse(flatten(marked()))
	}
	if err != nil {
		return &html.Node{Type: html.DocumentNode}
	}
	return root
}

// flatten replaces the elements that only group text with empty ones. The parser rejects more than
// 512 levels, which a page reaches by leaving one element open in each row of a list.
func flatten(input io.Reader) io.Reader {
	var flat bytes.Buffer
	tokens := html.NewTokenizer(input)
	for kind := tokens.Next(); kind != html.ErrorToken; kind = tokens.Next() {
		if kind != html.StartTagToken && kind != html.EndTagToken && kind != html.SelfClosingTagToken {
			flat.Write(tokens.Raw())
			continue
		}
		tag := tokens.Token()
		if kind == html.SelfClosingTagToken && tag.DataAtom != atom.Script {
			tokens.NextIsNotRawText() // as in an SVG icon
		}
		isEmptyIcon := kind == html.SelfClosingTagToken && isUnseen(tag.DataAtom)
		switch {
		case hasMeaning(tag.DataAtom) && !isEmptyIcon:
		case separatorOf(tag.DataAtom) == 0:
			tag.Type, tag.Data = html.StartTagToken, "wbr"
		default:
			tag.Type, tag.Data = html.StartTagToken, "br"
		}
		flat.WriteString(tag.String())
	}
	return &flat
}

// hasStrayText reports whether a document prints text before its doctype, which the parser then drops.
func hasStrayText(text []byte) bool {
	if !bytes.Contains(text, []byte("<!DOCTYPE")) && !bytes.Contains(text, []byte("<!doctype")) {
		return false
	}
	hasText, isShown := false, true
	for tokens := html.NewTokenizer(bytes.NewReader(text)); ; {
		switch kind := tokens.Next(); kind {
		case html.ErrorToken:
			return false
		case html.DoctypeToken:
			return hasText
		case html.TextToken:
			hasText = hasText || isShown && len(bytes.Trim(tokens.Raw(), "\ufeff \t\r\n")) > 0
		default:
			name, _ := tokens.TagName()
			isShown = kind != html.StartTagToken || !isUnseen(atom.Lookup(name))
		}
	}
}
