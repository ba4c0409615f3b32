package ingress

import (
	"net/http"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/ingress/cachecontrol"
	"github.com/dodona-project/dodona/internal/ingress/sticky"
)

// visit is the sticky routing state of one request.
type visit struct {
	sticky.Cookie
	reqkind.Kind
	site *site

	affinity bool   // the visitor keeps its endpoint
	kept     string // the ID of the endpoint that a pin selected

	browsersOnly bool // see Config.StickyBrowsers
	olderPage    bool // see mayBeFromOlderPage

	next   client.Pick // for siteHop.send to use
	search searchResult
	held   *heldMiss
	action []byte // the body of a server action that may be repeated

	cacheMiss bool // that of the latest attempt
}

// begin replaces v with the state of a new request.
func (v *visit) begin(site *site, req *http.Request, affinity bool) {
	*v = visit{site: site, Kind: reqkind.Of(req), affinity: affinity}
	v.Parse(site.signer, req.Header)
}

// setCookie adds the cookie to the response to the outbound request req, and keeps that
// response out of shared caches.
func (v *visit) setCookie(req *http.Request, resp *http.Response, tags []string) {
	resp.Header.Add("Set-Cookie", v.Encode(tags, reqkind.OverTLS(req)))
	cachecontrol.MakePrivate(resp.Header)
}
