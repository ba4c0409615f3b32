// Package graphql recognizes GraphQL requests, and responses that report errors with status 200.
// Package dona calls it for the calls that it samples.
package graphql

import (
	"bytes"
	"iter"
	"net/http"
	"strings"

	"github.com/dodona-project/dodona/internal/client/hop/inspect"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/evidence/shape"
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

// MayBePersisted reports whether a request could name a query by its hash. body is nil if it has not been read.
func MayBePersisted(req *http.Request, body []byte) bool {
	const extension = "persistedQuery"
	if !reqkind.HasBody(req) {
		return strings.Contains(req.URL.RawQuery, extension)
	}
	return IsRequest(req) && (body == nil || bytes.Contains(body, []byte(extension)))
}

// IsCacheMiss reports whether a response only asks the client to send a persisted query in full, as
// a server does until its cache is filled. Servers use various statuses for that.
func IsCacheMiss(prefix []byte) (isMiss bool) {
	for first := range firstErrors(prefix) {
		// A server with a fixed list of queries would reject the full query too.
		isMiss = namesCacheMiss(first) && !bytes.Contains(first, []byte("PERSISTED_QUERY_NOT_IN_LIST"))
		if !isMiss {
			break
		}
	}
	return isMiss
}

func namesCacheMiss(text []byte) bool {
	return bytes.Contains(text, []byte("PersistedQueryNotFound")) || bytes.Contains(text, []byte("PERSISTED_QUERY_NOT_FOUND"))
}

func hasErrors(document []byte) bool {
	for first := range firstErrors(document) {
		if !namesCacheMiss(first) {
			return true
		}
	}
	return false
}

// firstErrors yields the start of the first item in the list "errors" of a result, or of each one in
// a batch. The document may be cut off anywhere.
func firstErrors(document []byte) iter.Seq[[]byte] {
	resultDepth := 1
	if _, batch := cutToken(document, "["); batch {
		resultDepth = 2
	}
	return func(yield func([]byte) bool) {
		for depth, rest := 0, document; len(rest) > 0; {
			c := rest[0]
			rest = rest[1:]
			switch c {
			case '{', '[':
				depth++
			case '}', ']':
				depth--
			case '"':
				var text []byte
				text, rest = cutString(rest)
				if depth != resultDepth || string(text) != "errors" {
					continue
				}
				if first, found := firstItem(rest); found && !yield(first) {
					return
				}
			}
		}
	}
}

// maxErrorHead is how far into an error its message and code are expected.
const maxErrorHead = 256

// firstItem examines what follows the string "errors".
func firstItem(rest []byte) (head []byte, found bool) {
	rest, isKey := cutToken(rest, ":")
	rest, isList := cutToken(rest, "[")
	rest, isEmpty := cutToken(rest, "]")
	head, _, _ = bytes.Cut(rest[:min(len(rest), maxErrorHead)], []byte("}"))
	hasItem := !isEmpty && len(rest) > 0
	return head, isKey && isList && hasItem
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
