// Package graphql recognizes GraphQL requests, and responses that report errors with status 200.
// Package dona calls it for the calls that it samples.
package graphql

import (
	"bytes"
	"net/http"
	"strings"

	"github.com/dodona-project/dodona/internal/shape"
	"github.com/dodona-project/dodona/sdk/dona/internal/inspect"
)

// IsRequest reports whether a request's path or media types name GraphQL.
func IsRequest(req *http.Request) bool {
	if strings.Contains(req.Header.Get("Accept"), "application/graphql") {
		return true
	}
	if strings.HasPrefix(req.Header.Get("Content-Type"), "application/graphql") {
		return true
	}
	for segment := range strings.SplitSeq(strings.ToLower(req.URL.Path), "/") {
		if segment == "gql" || strings.Contains(segment, "graphql") {
			return true
		}
	}
	return false
}

// HasErrors reports whether a response is one JSON document with status 200, and has errors in its prefix.
func HasErrors(resp *http.Response, prefix []byte) bool {
	return resp.StatusCode == http.StatusOK && shape.IsJSON(inspect.MediaType(resp)) && hasErrors(prefix)
}

// hasErrors reports whether a result, or one in a batch, has a list "errors" that is not empty.
// The document may be cut off anywhere.
func hasErrors(document []byte) bool {
	resultDepth := 1
	if _, batch := cutToken(document, "["); batch {
		resultDepth = 2
	}
	for depth := 0; len(document) > 0; {
		c := document[0]
		document = document[1:]
		switch c {
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		case '"':
			var text []byte
			text, document = cutString(document)
			if depth == resultDepth && string(text) == "errors" && listsErrors(document) {
				return true
			}
		}
	}
	return false
}

// maxCacheMiss is how far into an error its message or code is expected.
const maxCacheMiss = 256

// listsErrors examines what follows the string "errors".
func listsErrors(rest []byte) bool {
	rest, isKey := cutToken(rest, ":")
	rest, isList := cutToken(rest, "[")
	rest, isEmpty := cutToken(rest, "]")
	// A server that has just started asks clients to send each persisted query once more.
	first, _, _ := bytes.Cut(rest[:min(len(rest), maxCacheMiss)], []byte("}"))
	if bytes.Contains(first, []byte("PersistedQueryNotFound")) || bytes.Contains(first, []byte("PERSISTED_QUERY_NOT_FOUND")) {
		return false
	}
	hasItem := !isEmpty && len(rest) > 0
	return isKey && isList && hasItem
}

func cutToken(document []byte, token string) (rest []byte, found bool) {
	return bytes.CutPrefix(bytes.TrimLeft(document, " \t\r\n"), []byte(token))
}

// cutString splits a document that starts inside a string at the closing quote.
func cutString(document []byte) (text, rest []byte) {
	for i := 0; i < len(document); i++ {
		switch document[i] {
		case '\\':
			i++
		case '"':
			return document[:i], document[i+1:]
		}
	}
	return document, nil
}
