package dona

import (
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/sdk/dona/internal/flight"
	"github.com/dodona-project/dodona/sdk/dona/internal/report"
)

// requestKind describes how a request relates to a browser's pages. Routing and samples share it.
type requestKind struct {
	// Requests that are neither, such as those of API clients, have both set to false.
	page     bool // a browser loads a page
	fromPage bool // an open page makes the request
	session  bool // it continues a Socket.IO session, and is routed as if a page made it

	retriable bool // another variant may be tried if the resource is missing
	code      bool // the path names a script or a style sheet
	isScript  bool // the latest response runs as a script, despite its media type
}

func (a *attempt) kind() requestKind {
	k := kindOf(a.req)
	k.isScript = a.isScript
	return k
}

func kindOf(req *http.Request) (k requestKind) {
	if mode := req.Header.Get("Sec-Fetch-Mode"); mode != "" {
		k.page, k.fromPage = mode == "navigate", mode != "navigate"
	} else { // browsers omit Sec-Fetch-* on plain HTTP
		k.page = strings.HasPrefix(req.Header.Get("Accept"), "text/html")
		k.fromPage = !k.page && (req.Referer() != "" || req.Header.Get("Origin") != "")
	}
	k.session = continuesSession(req.URL)
	if k.session {
		k.page, k.fromPage = false, true
	}
	k.retriable = !k.page && !hasBody(req) && isRead(req)
	k.code = slices.Contains([]string{".js", ".mjs", ".css"}, path.Ext(req.URL.Path))
	return k
}

func isRead(req *http.Request) bool {
	return req.Method == "" || req.Method == http.MethodGet || req.Method == http.MethodHead
}

func isHTML(resp *http.Response) bool {
	return strings.HasPrefix(contentType(resp.Header), "text/html")
}

// missing reports whether a variant lacks the resource. Servers of single-page applications
// respond to any unknown path with their index page.
func (k requestKind) missing(resp *http.Response) bool {
	indexPage := k.code && !k.isScript && resp.StatusCode == http.StatusOK && isHTML(resp)
	return k.retriable && (resp.StatusCode == http.StatusNotFound || indexPage)
}

// isPageFile reports whether a request is for a static file that a page refers to, and that may
// therefore exist in only one variant. APIs serve JSON and images too, so those require a sign
// of a page.
func (s *Service) isPageFile(req *http.Request, kind requestKind) bool {
	switch ext := classify.StaticExtension(req.URL.Path); {
	case ext == "", !isRead(req):
		return false
	case ext == ".json":
		return kind.fromPage
	}
	return kind.code || kind.fromPage || s.sampler.sawPage.Load()
}

// followsPage reports whether a page made the request, and the visitor's last page came from
// the variant. It is false without sticky sessions.
func (v *visit) followsPage(variant string) bool {
	if v == nil || len(v.tags) == 0 {
		return false
	}
	return v.fromPage && v.tags[0] == v.tag(variant)
}

// ownsMiss reports whether a file that a variant lacks cannot belong to another variant's page:
// the visitor has no such page, or the other variants lack the file too.
func (v *visit) ownsMiss(variant string) bool {
	return v.followsPage(variant) && (len(v.tags) == 1 || v.search == foundNowhere)
}

// searchResult is the result of findResource.
type searchResult uint8

const (
	notSearched    searchResult = iota
	foundNowhere                // each variant of the visitor that still serves lacks the resource
	maybeElsewhere              // another variant has it, or did not respond
)

// heldMiss is a sampled miss whose report waits for the result of findResource.
type heldMiss struct {
	pick   Pick
	result flight.Result
	sample report.Sample
}

// report ends the pick of an attempt, unless its outcome says nothing about its variant.
func (a *attempt) report(result flight.Result, sample report.Sample) {
	v, variant := a.hop.visit, a.pick.Endpoint.Variant
	if v.lostSession(a.resp, variant) {
		a.pick.Cancel()
		return
	}
	if v == nil || !v.misrouted(a.resp, variant) {
		a.pick.report(result, sample)
		return
	}
	// The compare gate must see a missing route even if another variant then serves it.
	counts := sample.Selected && a.pick.assigned.purpose != forOtherGate
	switch {
	case counts && !sample.ForeignAsset:
		a.pick.report(result, sample)
	case counts && v.search == notSearched && v.followsPage(variant):
		v.held = &heldMiss{a.pick, result, sample}
	default:
		a.pick.Cancel()
	}
}

// endSearch records the result of findResource, and ends the miss that waited for it.
func (v *visit) endSearch(result searchResult) {
	miss := v.held
	v.search, v.held = result, nil
	switch {
	case miss == nil:
	case result == foundNowhere:
		miss.sample.ForeignAsset = false
		miss.pick.report(miss.result, miss.sample)
	default:
		miss.pick.Cancel()
	}
}
