package ingress

import (
	"mime"
	"net/http"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/client/hop/visits"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// An ingress reports a page a second on average, and sends stable as many copies.
const (
	pageBurst = 1000 // a new page has several reports
	copyBurst = 20
	// pageReserve is the part of pageBurst that the pages of a single address cannot use up.
	pageReserve = 200
)

// rehearsalState is what the ingresses of a client have learned about a service that rehearses.
type rehearsalState struct {
	sampler              client.Sampler
	sites, pages, routes visits.Table // of the variants that are not a canary
	origins              visits.Table // that they allowed to read a response

	once                 sync.Once
	pageLimit, copyLimit *rate.Limiter
}

// sendObserved sends a request. If the service rehearses, it learns from a sample of the
// safe requests, and gets a second opinion on the symptoms of a canary or a baking variant.
func (h *siteHop) sendObserved(base http.RoundTripper, req *http.Request) (*http.Response, error) {
	resp, err := h.send(base, req)
	if err != nil {
		return nil, err
	}
	state, settings := &h.site.rehearsal, h.site.Settings().Rehearsal
	if settings == nil || !h.Purpose.Allows(purpose.RememberPage) {
		return resp, nil
	}
	if !reqkind.IsRead(req) || !state.sampler.Selects() {
		return resp, nil
	}
	state.once.Do(func() {
		state.pageLimit = rate.NewLimiter(1, pageBurst)
		state.copyLimit = rate.NewLimiter(1, copyBurst)
	})
	onCanary := h.Endpoint.Variant == settings.CanaryVariant
	if !onCanary && succeeded(resp) {
		h.learnSite(req)
	}
	switch {
	case !isRepeatable(req, settings.Exclude):
		return resp, nil
	case onCanary:
		resp = h.secondOpinion(base, req, resp, settings)
	case resp.StatusCode < http.StatusInternalServerError: // an outage says nothing about a page
		h.learn(req, resp)
	}
	return h.fallbackOpinion(base, req, resp, settings), nil
}

// isRepeatable reports whether Dodona may send a GET or HEAD request of its own to the same URL.
// It leaves out static files, whose names belong to one version, and hidden ones.
func isRepeatable(req *http.Request, exclude []string) bool {
	isStateful := reqkind.HasBody(req) || req.Header.Get("Upgrade") != "" || reqkind.IsSocketIO(req.URL)
	if classify.IsStatic(req.URL.Path) || isStateful || classify.IsHidden(req.URL.Path) {
		return false
	}
	return safepath.Safe(req.URL.Path, exclude) && safepath.SafeQuery(req.URL.RawQuery)
}

func succeeded(resp *http.Response) bool {
	return resp.StatusCode/100 == 2 || resp.StatusCode == http.StatusNotModified
}

// learn records a response of a variant that is not a canary, and reports a page that has worked
// for two clients.
func (h *siteHop) learn(req *http.Request, resp *http.Response) {
	state, visitor := &h.site.rehearsal, h.visitsClient(req)
	success := succeeded(resp) && !endsSession(resp)
	redirect := !success && resp.StatusCode/100 == 3
	state.routes.Add(classify.Route(req.Method, req.URL.Path), visitor, success, redirect)
	page := pageOf(req, resp)
	if page == nil {
		return
	}
	// Two clients must have sent the same query, although only its hash is kept.
	key := page.Url + "?" + safepath.WithoutCacheBuster(req.URL.RawQuery)
	state.pages.Add(key, visitor, success, redirect)
	if origin := page.CorsOrigin; origin != "" { // an application may allow any that a stranger sends
		state.origins.Add(origin, visitor, success, false)
		if !state.origins.Works(origin) || state.origins.Addresses(origin) < min(2, state.pages.Addresses(key)) {
			page.CorsOrigin = ""
		}
	}
	if success {
		h.reportPage(&state.pages, key, page)
	}
}

// learnSite reports the first page of the site, which is always rehearsed. That tells the hosts
// which Host header the application accepts, even if it has no page to remember.
func (h *siteHop) learnSite(req *http.Request) {
	state, site := &h.site.rehearsal, reqkind.SiteOf(req)
	page := &donav1.Page{Url: site.String()}
	if len(page.Url) <= safepath.MaxURLLen {
		state.sites.AddPublic(page.Url, h.visitsClient(req))
		h.reportPage(&state.sites, page.Url, page)
	}
}

// reportPage does nothing unless the page's key is due in the table.
func (h *siteHop) reportPage(table *visits.Table, key string, page *donav1.Page) {
	table.Report(key, time.Now(), func(successes, addresses uint32) bool {
		page.Visits, page.Addresses = uint64(successes), addresses
		limit := h.site.rehearsal.pageLimit
		reserved := addresses < 2 && limit.Tokens() < pageReserve
		return !reserved && limit.Allow() && h.site.Client().Reporter().Page(h.site.Name(), page)
	})
}

// endsSession reports whether a response deletes a session cookie, or all of the site's data.
func endsSession(resp *http.Response) bool {
	for _, cookie := range resp.Cookies() {
		expired := cookie.MaxAge < 0 || !cookie.Expires.IsZero() && cookie.Expires.Before(time.Now())
		if expired && strings.Contains(strings.ToLower(cookie.Name), "sess") {
			return true
		}
	}
	return resp.Header.Get("Clear-Site-Data") != ""
}

// pageOf returns nil unless a rehearsal could repeat the request without a query, and without
// downloading a file.
func pageOf(req *http.Request, resp *http.Response) *donav1.Page {
	if req.Method != http.MethodGet || resp.StatusCode == http.StatusNotModified {
		return nil
	}
	mediaType, _, _ := mime.ParseMediaType(reqkind.ContentType(resp.Header))
	if succeeded(resp) && !isDocument(mediaType) {
		return nil
	}
	// A script often loads its page's content from an API, whose parameters are optional.
	query := safepath.WithoutCacheBuster(req.URL.RawQuery)
	isOptional := strings.HasSuffix(mediaType, "json") && safepath.MayOmitQuery(query)
	if query != "" && !isOptional {
		return nil
	}
	public := reqkind.SiteOf(req)
	public.Path, public.RawPath = req.URL.Path, req.URL.RawPath
	page := &donav1.Page{Url: public.String(), MediaType: strings.ToValidUTF8(mediaType, "")}
	origin := req.Header.Get("Origin")
	if resp.Header.Get("Access-Control-Allow-Origin") != "" && safepath.CheckSite(origin) == nil {
		page.CorsOrigin = strings.ToValidUTF8(origin, "")
	}
	if len(page.Url) > safepath.MaxURLLen {
		return nil
	}
	return page
}

// isDocument accepts a missing type, which is how some servers return Markdown and YAML.
func isDocument(mediaType string) bool {
	for _, format := range []string{"json", "xml", "yaml", "markdown"} {
		if strings.HasSuffix(mediaType, format) {
			return true
		}
	}
	return mediaType == "text/html" || mediaType == "text/plain" || mediaType == ""
}
