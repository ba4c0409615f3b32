package markup

import (
	"slices"
	"strings"

	"golang.org/x/net/html"
	"golang.org/x/net/html/atom"
)

// attribute returns "" for one that an element lacks.
func attribute(n *html.Node, key string) string {
	value, _ := lookUp(n, key)
	return value
}

func lookUp(n *html.Node, key string) (value string, found bool) {
	for _, a := range n.Attr {
		if a.Key == key {
			return a.Val, true
		}
	}
	return "", false
}

func has(n *html.Node, keys ...string) bool {
	return slices.ContainsFunc(n.Attr, func(a html.Attribute) bool { return slices.Contains(keys, a.Key) })
}

// keyword returns an attribute whose case and surrounding space do not matter.
func keyword(n *html.Node, key string) string {
	return strings.ToLower(strings.TrimSpace(attribute(n, key)))
}

func hasToken(list string, tokens ...string) bool {
	for token := range strings.FieldsSeq(list) {
		if slices.Contains(tokens, token) {
			return true
		}
	}
	return false
}

// isUnseen reports whether a browser hides the text in an element.
func isUnseen(element atom.Atom) bool {
	switch element {
	case atom.Script, atom.Style, atom.Template, atom.Noscript, atom.Title, atom.Iframe, atom.Noembed, atom.Noframes, atom.Desc:
		return true
	}
	return false
}

// isHidden recognizes the usual ways to hide an element. A script may still reveal it.
func isHidden(n *html.Node) bool {
	style := strings.ReplaceAll(keyword(n, "style"), " ", "")
	byStyle := strings.Contains(style, "display:none") || strings.Contains(style, "visibility:hidden")
	isClosed := n.DataAtom == atom.Dialog && !has(n, "open")
	byAttribute := isClosed || has(n, "hidden")
	return byStyle || byAttribute || hasToken(attribute(n, "class"), "hidden", "hide", "d-none", "is-hidden", "modal")
}

// isContent reports whether an element shows something without having text.
func isContent(element atom.Atom) bool {
	switch element {
	case atom.Img, atom.Svg, atom.Canvas, atom.Video, atom.Audio, atom.Iframe, atom.Frame, atom.Object, atom.Embed, atom.Input, atom.Textarea:
		return true
	}
	return false
}

// hasMeaning reports whether an element does more than group text.
func hasMeaning(element atom.Atom) bool {
	switch element {
	case atom.Html, atom.Head, atom.Body, atom.Base, atom.Meta, atom.Link, atom.A, atom.Area, atom.Form, atom.Source:
		return true
	case atom.Svg, atom.Desc:
		return false
	}
	return isUnseen(element) || isContent(element)
}

// requiresEndTag is false for unknown elements, and for those whose end tag is optional.
func requiresEndTag(element atom.Atom) bool {
	switch element {
	case 0, atom.Html, atom.Head, atom.Body, atom.P, atom.Li, atom.Dt, atom.Dd, atom.Rt, atom.Rp, atom.Option, atom.Optgroup,
		atom.Caption, atom.Colgroup, atom.Thead, atom.Tbody, atom.Tfoot, atom.Tr, atom.Td, atom.Th:
		return false
	}
	return true
}

// separatorOf returns what the tags of an element add to the text around them, or 0.
func separatorOf(element atom.Atom) byte {
	switch element {
	case atom.A, atom.Abbr, atom.B, atom.Bdi, atom.Big, atom.Cite, atom.Code, atom.Data, atom.Del, atom.Dfn, atom.Em, atom.Font, atom.I,
		atom.Img, atom.Ins, atom.Kbd, atom.Mark, atom.Nobr, atom.Q, atom.S, atom.Samp, atom.Small, atom.Span, atom.Strike, atom.Strong,
		atom.Sub, atom.Sup, atom.Time, atom.Tt, atom.U, atom.Var, atom.Wbr:
		return 0
	case atom.Td, atom.Th:
		return ' '
	}
	return '\n'
}

// errorClasses are those that frameworks give to a message about a failure.
var errorClasses = []string{
	"error", "errors", "errornote", "errorlist", "error-message", "error_message", "errormessage", "alert-danger", "alert-error",
	"flash-error", "flash-danger", "message-error", "messages--error", "notice-error", "xdebug-error",
}

// IsError reports whether an element's class and role mark an error message. A documentation's
// admonition does not, and neither does an alert that only informs, as above an empty list.
func IsError(class, role string) bool {
	mayBeError := strings.Contains(class, "rror") || strings.Contains(class, "anger")
	if !mayBeError || hasToken(class, "admonition", "callout", "token") {
		return false
	}
	return role == "alert" || hasToken(strings.ToLower(class), errorClasses...)
}

// textIn returns the text of an element in one line, or else the description of its first image.
func textIn(n *html.Node) string {
	if only := n.FirstChild; only != nil && only == n.LastChild && only.Type == html.TextNode {
		return singleSpaced(only.Data)
	}
	var text strings.Builder
	description := ""
	for inner := range n.Descendants() {
		switch {
		case inner.Type == html.TextNode && !isUnseen(inner.Parent.DataAtom):
			text.WriteString(inner.Data)
		case inner.DataAtom == atom.Img && description == "":
			description = attribute(inner, "alt")
		case inner.Type == html.ElementNode && separatorOf(inner.DataAtom) != 0:
			text.WriteByte(' ')
		}
	}
	if line := singleSpaced(text.String()); line != "" {
		return line
	}
	return singleSpaced(description)
}
