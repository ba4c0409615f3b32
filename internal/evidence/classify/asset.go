package classify

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
)

// AssetKind determines which media types a browser accepts for a file.
type AssetKind int

// The kinds of asset.
const (
	Script AssetKind = iota
	Module
	StyleSheet
)

// AssetHead is how many decoded bytes of a body AssetProblem requires, if it has that many.
const AssetHead = 256

// AssetProblem explains why a browser could not use a successful response, such as "returns HTML",
// or returns "". A browser runs a classic script of almost any media type unless it has nosniff.
func AssetProblem(kind AssetKind, header http.Header, head []byte) string {
	mediaType := firstToken(header.Get("Content-Type"), ";")
	noSniff := firstToken(header.Get("X-Content-Type-Options"), ",") == "nosniff"
	var blocked bool
	switch {
	case kind == StyleSheet:
		blocked = mediaType != "text/css" && (mediaType != "" || noSniff)
	case kind == Module, noSniff:
		blocked = !IsJavaScript(mediaType)
	}
	isMarkup := bytes.HasPrefix(bytes.TrimLeft(head, "\ufeff \t\r\n"), []byte("<"))
	switch {
	case mediaType == "text/html" && (isMarkup || blocked):
		return "returns HTML"
	case blocked:
		return fmt.Sprintf("has the media type %.64q", mediaType)
	}
	return ""
}

// IsJavaScript expects a media type in lower case, without parameters.
func IsJavaScript(mediaType string) bool {
	return strings.HasSuffix(mediaType, "javascript") || strings.HasSuffix(mediaType, "ecmascript")
}

func firstToken(value, separator string) string {
	first, _, _ := strings.Cut(value, separator)
	return strings.ToLower(strings.TrimSpace(first))
}
