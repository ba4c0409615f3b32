package fetch

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const allowOrigin = "Access-Control-Allow-Origin"

// A CORSGrant is what a response allows a page of another origin to do.
type CORSGrant struct {
	Origin          string
	Read            bool
	WithCredentials bool
	IsKnown         bool // the request had an Origin, without which many servers grant nothing
	Varies          bool // the response depends on that header
}

// grantOf applies a browser's CORS check for an origin that visitors use. If none is known, any
// origin may be the right one, except a developer's machine.
func grantOf(header http.Header, origin string) CORSGrant {
	allowed := strings.Join(header.Values(allowOrigin), ", ")
	if origin == "" {
		u, err := url.Parse(allowed)
		isLocal := err == nil && classify.IsLocal(u)
		varies := strings.Contains(strings.ToLower(strings.Join(header.Values("Vary"), ",")), "origin")
		return CORSGrant{Origin: allowed, Read: allowed != "" && !isLocal, Varies: varies}
	}
	return CORSGrant{
		IsKnown:         true,
		Origin:          allowed,
		Read:            allowed == "*" || allowed == origin,
		WithCredentials: allowed == origin && header.Get("Access-Control-Allow-Credentials") == "true",
	}
}

// TestCORS completes a view with a separate request that has the site's own Origin. If the versions
// have different URLs, either is accepted.
func (v *Variant) TestCORS(ctx context.Context, p *Target, w *View) {
	if w.CORS.IsKnown || w.CORS.Read {
		w.CORS.IsKnown = true
		return
	}
	for _, origin := range slices.Compact([]string{originOf(p.URL), originOf(v.Locate(p.URL))}) {
		call := *p
		call.Page = &donav1.Page{MediaType: p.MediaType, CorsOrigin: origin}
		got := v.Get(ctx, w.Endpoint, v.Locate(p.URL), &call, 1)
		if got.Err != nil || got.Throttled() {
			return
		}
		w.CORS = grantOf(got.header, "")
		w.CORS.IsKnown = true
		if w.CORS.Origin != "" {
			w.CORS.Read = w.CORS.Read || w.CORS.Origin == origin
			return
		}
	}
}
