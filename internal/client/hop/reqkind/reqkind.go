// Package reqkind classifies an HTTP request by its relation to a browser's pages.
package reqkind

import (
	"cmp"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
)

// Kind describes how a request relates to a browser's pages. Routing and samples share it.
type Kind struct {
	// Requests that are neither, such as those of API clients, have both set to false.
	Page     bool // a browser loads a page
	FromPage bool // an open page makes the request
	Session  bool // it continues a Socket.IO session, and is routed as if a page made it

	Retriable bool // another variant may be tried if the resource is missing
	Code      bool // the path names a script or a style sheet
	IsScript  bool // the latest response runs as a script, despite its media type
}

// Of classifies a request.
func Of(req *http.Request) (k Kind) {
	if mode := req.Header.Get("Sec-Fetch-Mode"); mode != "" {
		k.Page, k.FromPage = mode == "navigate", mode != "navigate"
	} else { // browsers omit Sec-Fetch-* on plain HTTP
		k.Page = strings.HasPrefix(req.Header.Get("Accept"), "text/html")
		k.FromPage = !k.Page && (req.Referer() != "" || req.Header.Get("Origin") != "")
	}
	k.Session = continuesSession(req.URL)
	if k.Session {
		k.Page, k.FromPage = false, true
	}
	k.Retriable = !k.Page && !HasBody(req) && IsRead(req)
	k.Code = slices.Contains([]string{".js", ".mjs", ".css"}, path.Ext(req.URL.Path))
	return k
}

// IsFromBrowserPage excludes programs such as Node.js, which send Sec-Fetch-Mode as a page does.
func IsFromBrowserPage(req *http.Request) bool {
	return Of(req).FromPage && strings.HasPrefix(req.UserAgent(), "Mozilla/")
}

// IsNavigation reports whether a browser will show the response. It excludes programs such as Java's
// HTTP client, which ask for HTML as a browser does.
func IsNavigation(req *http.Request) bool {
	isBrowser := req.Header.Get("Sec-Fetch-Mode") != "" || strings.HasPrefix(req.UserAgent(), "Mozilla/")
	return isBrowser && Of(req).Page
}

// IsFromOwnPage reports whether a page of the same site has made a request.
func IsFromOwnPage(req *http.Request, site *url.URL) bool {
	if relation := req.Header.Get("Sec-Fetch-Site"); relation != "" {
		return relation == "same-origin"
	}
	source := cmp.Or(req.Referer(), req.Header.Get("Origin"))
	if source == "" || source == "null" { // on plain HTTP, a referrer policy can hide the page
		return strings.HasPrefix(req.UserAgent(), "Mozilla/")
	}
	from, err := url.Parse(source)
	return err == nil && strings.EqualFold(from.Hostname(), site.Hostname())
}

// IsRead reports whether the method is GET or HEAD.
func IsRead(req *http.Request) bool {
	return req.Method == "" || req.Method == http.MethodGet || req.Method == http.MethodHead
}

// IsHTML reports whether a response has the media type of a page.
func IsHTML(resp *http.Response) bool {
	return strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html")
}

// Missing reports whether a variant lacks the resource. Servers of single-page applications
// respond to any unknown path with their index page.
func (k Kind) Missing(resp *http.Response) bool {
	mayBePage := k.Code && !k.IsScript
	indexPage := mayBePage && resp.StatusCode == http.StatusOK && IsHTML(resp)
	return k.Retriable && (resp.StatusCode == http.StatusNotFound || indexPage)
}

// IsSocketIO reports whether a URL has the query of a Socket.IO request.
func IsSocketIO(u *url.URL) bool { return strings.Contains(u.RawQuery, "EIO=") }

// continuesSession recognizes the requests that follow a Socket.IO handshake. Outside a browser,
// nothing else distinguishes them from API calls, which change variant at a rollout's steps.
func continuesSession(u *url.URL) bool {
	return IsSocketIO(u) && u.Query().Has("sid")
}

// HasBody reports whether a request has a body to send.
func HasBody(req *http.Request) bool { return req.Body != nil && req.Body != http.NoBody }
