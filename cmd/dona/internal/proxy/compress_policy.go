package proxy

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// contentClass is what a media type implies for compression.
type contentClass int

const (
	otherContent    contentClass = iota // already compressed, a stream of messages, or unknown
	assetContent                        // code and fonts, which are assumed to contain no secrets
	documentContent                     // may contain a secret next to input from the request
)

func classOf(contentType string) contentClass {
	mediaType, _, _ := strings.Cut(contentType, ";")
	mediaType = strings.ToLower(strings.TrimSpace(mediaType))
	switch mediaType {
	case "text/css", "text/javascript", "application/javascript", "application/x-javascript",
		"application/wasm", "font/ttf", "font/otf", "image/x-icon", "image/vnd.microsoft.icon":
		return assetContent
	case "text/html", "text/plain", "text/xml", "text/csv", "text/markdown", "text/x-component",
		"application/json", "application/xml":
		return documentContent
	}
	isRPC := strings.HasPrefix(mediaType, "application/grpc") || strings.HasPrefix(mediaType, "application/connect+")
	isStructured := strings.HasSuffix(mediaType, "+json") || strings.HasSuffix(mediaType, "+xml")
	if isStructured && !isRPC {
		return documentContent
	}
	return otherContent
}

// integrityFields describe the exact bytes that the endpoint sent.
var integrityFields = []string{"Content-Digest", "Repr-Digest", "Digest", "Content-Md5", "Signature"}

// mayTransform reports whether the headers of a response allow a change of its encoding.
func mayTransform(h http.Header) bool {
	has := func(name string) bool { return len(h[name]) > 0 }
	mayHaveChecksum := has("Trailer") || slices.ContainsFunc(integrityFields, has)
	return !mayHaveChecksum && !has("Content-Encoding") && !hasNoTransform(h)
}

func hasNoTransform(h http.Header) bool {
	return httpguts.HeaderValuesContainsToken(h["Cache-Control"], "no-transform")
}

// codings are the content codings that a response may use.
type codings struct{ gzip, zstd bool }

// negotiate returns the codings for the response to r.
func negotiate(r *http.Request, class contentClass) codings {
	switch {
	case r.Method == http.MethodHead, len(r.Header["Range"]) > 0, hasNoTransform(r.Header):
		return codings{}
	case !r.ProtoAtLeast(1, 1): // without chunks, a truncated body would look complete
		return codings{}
	case class == documentContent && mayBeForged(r.Header):
		return codings{}
	}
	return acceptedCodings(r.Header["Accept-Encoding"])
}

// acceptedCodings parses Accept-Encoding. It allows zstd only if gzip has no higher weight.
func acceptedCodings(lines []string) codings {
	const unlisted = -1.0
	var zstd, identity, wildcard float64
	gzip := unlisted
	for item := range strings.SplitSeq(strings.ToLower(strings.Join(lines, ",")), ",") {
		name, parameter, _ := strings.Cut(item, ";")
		switch strings.TrimSpace(name) {
		case "gzip":
			gzip = weightOf(parameter)
		case "zstd":
			zstd = weightOf(parameter)
		case "identity":
			identity = weightOf(parameter)
		case "*":
			wildcard = weightOf(parameter)
		}
	}
	if gzip == unlisted {
		gzip = wildcard
	}
	return codings{
		gzip: gzip > 0 && gzip >= identity,
		zstd: zstd > 0 && zstd >= max(gzip, identity),
	}
}

// weightOf parses a parameter such as "q=0.5". An invalid one has the weight 0.
func weightOf(parameter string) float64 {
	if parameter == "" {
		return 1
	}
	weight, err := strconv.ParseFloat(strings.TrimPrefix(strings.TrimSpace(parameter), "q="), 64)
	if err == nil && weight > 0 {
		return min(weight, 1)
	}
	return 0
}

// mayBeForged reports whether another origin may have made a browser send the request with its
// user's credentials. BREACH recovers a secret from the compressed sizes of such responses.
func mayBeForged(h http.Header) bool {
	if site := h.Get("Sec-Fetch-Site"); site == "same-origin" || site == "none" {
		return false
	}
	for cookie := range strings.SplitSeq(strings.Join(h["Cookie"], ";"), ";") {
		cookie = strings.TrimSpace(cookie)
		if cookie != "" && !strings.HasPrefix(cookie, "dona_sticky=") {
			return true
		}
	}
	return len(h["Authorization"]) > 0
}

// varyByEncoding adds Accept-Encoding to Vary, on one line because some caches read only one.
func varyByEncoding(h http.Header) {
	vary := h["Vary"]
	if httpguts.HeaderValuesContainsToken(vary, "Accept-Encoding") || httpguts.HeaderValuesContainsToken(vary, "*") {
		return
	}
	h.Set("Vary", strings.Join(append(slices.Clip(vary), "Accept-Encoding"), ", "))
}
