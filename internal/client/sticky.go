package client

import (
	"net/http"
	"strings"

	"github.com/dodona-project/dodona/internal/client/reqkind"
	"github.com/dodona-project/dodona/internal/ingress/cachecontrol"
	"github.com/dodona-project/dodona/internal/ingress/sticky"
)

// visit is the sticky routing state of one request.
type visit struct {
	sticky.Cookie
	reqkind.Kind
	service *Service

	affinity bool   // the visitor keeps its endpoint
	kept     string // the ID of the endpoint that a pin selected

	browsersOnly bool // see IngressConfig.StickyBrowsers
	olderPage    bool // see mayBeFromOlderPage

	next   Pick // for hop.send to use
	search searchResult
	held   *heldMiss
	action []byte // the body of a server action that may be repeated

	cacheMiss bool // that of the latest attempt
}

// begin replaces v with the state of a new request.
func (v *visit) begin(service *Service, req *http.Request, affinity bool) {
	*v = visit{service: service, Kind: reqkind.Of(req), affinity: affinity}
	v.Parse(service.signer, req.Header)
}

// setCookie adds the cookie to the response to the outbound request req, and keeps that
// response out of shared caches.
func (v *visit) setCookie(req *http.Request, resp *http.Response, tags []string) {
	resp.Header.Add("Set-Cookie", v.Encode(tags, overTLS(req)))
	cachecontrol.MakePrivate(resp.Header)
}

// overTLS reports whether the browser used TLS. Forwarding headers in an outbound request
// are the ingress's own, or those that IngressConfig.Rewrite kept.
func overTLS(out *http.Request) bool {
	first, _, _ := strings.Cut(out.Header.Get("Forwarded"), ",")
	return strings.HasPrefix(strings.ToLower(out.Header.Get("X-Forwarded-Proto")), "https") ||
		strings.Contains(strings.ToLower(strings.ReplaceAll(first, `"`, "")), "proto=https")
}
