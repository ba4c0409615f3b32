package fetch

import (
	"bytes"
	"strings"

	"golang.org/x/net/html"
	"golang.org/x/net/html/atom"
)

// attributes has the attributes of an HTML element that a rehearsal uses.
type attributes struct {
	href, src, content      string
	rel, kind, name, method string // in lower case
	isAction                bool   // the link does something else than open a page
	noModule                bool
}

func attributesOf(tokens *html.Tokenizer) (a attributes) {
	for more := true; more; {
		var key, value []byte
		key, value, more = tokens.TagAttr()
		value = bytes.TrimSpace(value)
		switch string(key) {
		case "href":
			a.href = string(value)
		case "src":
			a.src = string(value)
		case "content":
			a.content = string(value)
		case "rel":
			a.rel = strings.ToLower(string(value))
		case "type":
			a.kind = strings.ToLower(string(value))
		case "name", "http-equiv":
			a.name = strings.ToLower(string(value))
		case "method":
			a.method = strings.ToLower(string(value))
		case "nomodule":
			a.noModule = true
		case "download", "data-method", "data-turbo-method", "data-confirm":
			a.isAction = true
		}
	}
	return a
}

// isUnseen reports whether a browser hides the text in an element.
func isUnseen(element atom.Atom) bool {
	switch element {
	case atom.Script, atom.Style, atom.Template, atom.Noscript, atom.Title, atom.Iframe:
		return true
	}
	return false
}

// isContent reports whether an element shows something without having text.
func isContent(element atom.Atom) bool {
	switch element {
	case atom.Img, atom.Svg, atom.Canvas, atom.Video, atom.Audio, atom.Iframe, atom.Frame, atom.Object, atom.Embed, atom.Input, atom.Textarea:
		return true
	}
	return false
}

// requiresEndTag is false for void and unknown elements, and for those whose end tag is optional.
func requiresEndTag(element atom.Atom) bool {
	switch element {
	case 0, atom.Area, atom.Base, atom.Br, atom.Col, atom.Embed, atom.Frame, atom.Hr, atom.Img, atom.Input, atom.Link, atom.Meta,
		atom.Param, atom.Source, atom.Track, atom.Wbr:
		return false
	case atom.Html, atom.Head, atom.Body, atom.P, atom.Li, atom.Dt, atom.Dd, atom.Rt, atom.Rp, atom.Option, atom.Optgroup,
		atom.Caption, atom.Colgroup, atom.Thead, atom.Tbody, atom.Tfoot, atom.Tr, atom.Td, atom.Th:
		return false
	}
	return true
}

// separatorOf returns what the tags of an element add to the text around them.
func separatorOf(element atom.Atom) string {
	switch element {
	case atom.A, atom.Abbr, atom.B, atom.Cite, atom.Code, atom.Del, atom.Em, atom.Font, atom.I, atom.Img, atom.Ins, atom.Kbd, atom.Mark, atom.Q,
		atom.S, atom.Samp, atom.Small, atom.Span, atom.Strong, atom.Sub, atom.Sup, atom.Time, atom.Tt, atom.U, atom.Var, atom.Wbr:
		return ""
	case atom.Td, atom.Th:
		return " "
	}
	return "\n"
}
