// Package graphql recognizes GraphQL requests, and responses that report errors with status 200.
// Package dona calls it for the calls that it samples.
package graphql

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
)

// MaxPrefix is how many bytes of a response are inspected, before and after decompression.
const MaxPrefix = 64 << 10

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

// PreferGzip removes the other encodings from a request that accepts gzip, because a Response
// cannot read them.
func PreferGzip(request http.Header) {
	for item := range strings.SplitSeq(strings.ToLower(strings.Join(request["Accept-Encoding"], ",")), ",") {
		name, weight, weighted := strings.Cut(strings.ReplaceAll(item, " ", ""), ";q=")
		q, err := strconv.ParseFloat(weight, 64)
		acceptable := !weighted || err == nil && q > 0
		if name == "gzip" && acceptable {
			request.Set("Accept-Encoding", "gzip")
			return
		}
	}
}

// Response copies the start of a body as it passes by. It is safe for concurrent use.
type Response struct {
	mu       sync.Mutex
	readable bool
	gzipped  bool
	prefix   []byte
}

// Begin starts to inspect a response, if it is one JSON document with status 200.
func (r *Response) Begin(resp *http.Response) {
	mediaType, _, _ := strings.Cut(strings.ToLower(resp.Header.Get("Content-Type")), ";")
	mediaType = strings.TrimSpace(mediaType)
	isJSON := mediaType == "application/json" || strings.HasSuffix(mediaType, "+json")
	encoding := strings.ToLower(resp.Header.Get("Content-Encoding"))
	plain := encoding == "" || encoding == "identity"
	r.mu.Lock()
	defer r.mu.Unlock()
	r.gzipped = encoding == "gzip"
	r.readable = resp.StatusCode == http.StatusOK && isJSON
	r.readable = r.readable && (plain || r.gzipped)
}

// Add takes the next part of the body.
func (r *Response) Add(p []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.readable {
		r.prefix = append(r.prefix, p[:min(len(p), MaxPrefix-len(r.prefix))]...)
	}
}

// HasErrors reports whether the body so far has errors, and discards it.
func (r *Response) HasErrors() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	body := r.prefix
	r.prefix, r.readable = nil, false
	if r.gzipped {
		reader, err := gzip.NewReader(bytes.NewReader(body))
		if err != nil {
			return false
		}
		body, _ = io.ReadAll(io.LimitReader(reader, MaxPrefix)) // a prefix ends with an error
	}
	return hasErrors(body)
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
