package rehearsal

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const allowOrigin = "Access-Control-Allow-Origin"

// A corsGrant is what a response allows a page of another origin to do.
type corsGrant struct {
	origin          string
	read            bool
	withCredentials bool
	isKnown         bool // the request had an Origin, without which many servers grant nothing
	varies          bool // the response depends on that header
}

// grantOf applies a browser's CORS check for an origin that visitors use. If none is known, any
// origin may be the right one, except a developer's machine.
func grantOf(header http.Header, origin string) corsGrant {
	allowed := strings.Join(header.Values(allowOrigin), ", ")
	if origin == "" {
		u, err := url.Parse(allowed)
		isLocal := err == nil && classify.IsLocal(u)
		varies := strings.Contains(strings.ToLower(strings.Join(header.Values("Vary"), ",")), "origin")
		return corsGrant{origin: allowed, read: allowed != "" && !isLocal, varies: varies}
	}
	return corsGrant{
		isKnown:         true,
		origin:          allowed,
		read:            allowed == "*" || allowed == origin,
		withCredentials: allowed == origin && header.Get("Access-Control-Allow-Credentials") == "true",
	}
}

// testCORS completes a view with a separate request that has the site's own Origin. If the versions
// have different URLs, either is accepted.
func (v *variant) testCORS(ctx context.Context, p *pageTarget, w *view) {
	if w.cors.isKnown || w.cors.read {
		w.cors.isKnown = true
		return
	}
	for _, origin := range slices.Compact([]string{originOf(p.url), originOf(v.locate(p.url))}) {
		call := *p
		call.Page = &donav1.Page{MediaType: p.MediaType, CorsOrigin: origin}
		got := v.get(ctx, w.endpoint, v.locate(p.url), &call, 1)
		if got.err != nil || got.throttled() {
			return
		}
		w.cors = grantOf(got.header, "")
		w.cors.isKnown = true
		if w.cors.origin != "" {
			w.cors.read = w.cors.read || w.cors.origin == origin
			return
		}
	}
}
