package fetch

import (
	"cmp"
	"net/http"
	"net/url"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

const (
	acceptPage = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"
	language   = "en-US,en"
)

// destinations are the values of Sec-Fetch-Dest.
var destinations = map[browser.Kind]string{
	browser.Document: "document", browser.Frame: "iframe", browser.Script: "script", browser.StyleSheet: "style",
	browser.Image: "image", browser.Font: "font", browser.Data: "empty",
}

func originOf(u *url.URL) string { return u.Scheme + "://" + u.Host }

// headerFor returns what a browser would send for a page, an asset or an API call.
func headerFor(p *Target, target *url.URL) http.Header {
	header := http.Header{"Accept": {acceptPage}, "Accept-Language": {language}, "User-Agent": {UserAgent}}
	mediaType := p.GetMediaType()
	kind, site := browser.Document, "none"
	if mediaType != "" && mediaType != MediaHTML {
		header.Set("Accept", mediaType+",*/*;q=0.8")
		kind, site = cmp.Or(p.purpose, browser.Data), "same-origin"
	}
	origin := p.GetCorsOrigin()
	if p.SendsOrigin {
		origin = cmp.Or(origin, originOf(target))
	}
	if origin != "" {
		header.Set("Origin", origin)
		kind, site = browser.Data, "same-site"
	}
	setFetchMetadata(header, target, kind, site)
	return header
}

// completeHeader adds what the browser's network stack would add to an intercepted request.
func (y *relay) completeHeader(r *browser.Request) {
	r.Header.Del("Accept-Encoding")
	r.Header.Set("User-Agent", r.Header.Get("User-Agent")+" "+UserAgent)
	if r.Header.Get("Accept-Language") == "" {
		r.Header.Set("Accept-Language", language)
	}
	site := "same-origin"
	switch {
	case !classify.SameHost(y.start, r.URL):
		site = "same-site"
	case r.Kind == browser.Document && !r.AfterSubmit && r.Header.Get("Referer") == "":
		site = "none"
	}
	setFetchMetadata(r.Header, r.URL, r.Kind, site)
}

// setFetchMetadata does nothing for plain HTTP to another machine, like a browser.
func setFetchMetadata(header http.Header, target *url.URL, kind browser.Kind, site string) {
	if target.Scheme != "https" && !classify.IsLocal(target) {
		return
	}
	mode := "no-cors"
	switch {
	case kind == browser.Document, kind == browser.Frame:
		mode = "navigate"
	case kind == browser.Data, header.Get("Origin") != "":
		mode = "cors"
	}
	header.Set("Sec-Fetch-Dest", destinations[kind])
	header.Set("Sec-Fetch-Mode", mode)
	header.Set("Sec-Fetch-Site", site)
	if site == "none" {
		header.Set("Sec-Fetch-User", "?1")
	}
}
