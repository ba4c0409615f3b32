package reqkind

import (
	"net/http"
	"strings"
)

// A server action of Next.js is a POST to a function whose ID belongs to one build, like the name
// of a hashed file.

// MayBeAction reports whether a request has the form of a server action: from a script, or from a
// form that was submitted before the page's scripts ran.
func (k Kind) MayBeAction(req *http.Request) bool {
	if req.Method != http.MethodPost {
		return false
	}
	isForm := k.Page && strings.HasPrefix(req.Header.Get("Content-Type"), "multipart/form-data")
	return isForm || req.Header.Get("Next-Action") != ""
}

// UnknownAction reports whether a response states that the server lacks the action, and so has
// not run it. The status is 404 or 409, depending on the release of Next.js.
func UnknownAction(resp *http.Response) bool {
	return resp.StatusCode/100 == 4 && resp.Header.Get("X-Nextjs-Action-Not-Found") == "1"
}
