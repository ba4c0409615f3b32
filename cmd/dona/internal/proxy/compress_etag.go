package proxy

import (
	"net/http"
	"regexp"
	"strings"
)

// A strong entity tag identifies exact bytes, so a compressed response requires a weak one. But a
// weak tag never satisfies If-Match. The suffix marks the tags that were strong at the endpoint.
const weakenedSuffix = `-dona"`

var weakenedTag = regexp.MustCompile(`(?:W/)?("[^"]*)` + weakenedSuffix)

// weakenTag returns the entity tag for the compressed form of a response.
func weakenTag(tag string) string {
	opaque, closed := strings.CutSuffix(tag, `"`)
	if !closed || !strings.HasPrefix(opaque, `"`) {
		return tag
	}
	return "W/" + opaque + weakenedSuffix
}

// restoreTags gives the endpoint its own tags in the preconditions of a request. Those of a range
// request must not match, or the client would append plain bytes to compressed ones.
func restoreTags(request http.Header) {
	if len(request["Range"]) > 0 {
		return
	}
	for _, name := range []string{"If-None-Match", "If-Match"} {
		if tags := strings.Join(request[name], ", "); strings.Contains(tags, weakenedSuffix) {
			request.Set(name, weakenedTag.ReplaceAllString(tags, `$1"`))
		}
	}
}

// confirmTag makes a 304 response name the tag that the client has stored.
func confirmTag(request, response http.Header) {
	tag := weakenTag(response.Get("Etag"))
	if tag != "" && strings.Contains(strings.Join(request["If-None-Match"], ","), tag) {
		response.Set("Etag", tag)
	}
}
