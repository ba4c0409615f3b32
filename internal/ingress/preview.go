package ingress

import (
	"context"
	"io"
	"net/http"
	"path"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/ingress/cachecontrol"
	"github.com/dodona-project/dodona/internal/protocol/preview"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var (
	replyPreviewInvalid = &ingressReply{http.StatusForbidden, codes.PermissionDenied, "preview_invalid", preview.ErrInvalid.Error()}
	replyPreviewEnded   = &ingressReply{http.StatusGone, codes.FailedPrecondition, "preview_ended", preview.ErrEnded.Error()}
	replyNoCanary       = &ingressReply{http.StatusServiceUnavailable, codes.Unavailable, "no_endpoint", client.ErrNoCanary.Error()}
	replyPreviewLink    = &ingressReply{http.StatusBadRequest, codes.InvalidArgument, "bad_request", "open this link in a browser, or send the header " + preview.Header + " with every request"}
)

// takePreviewToken moves a token from the outbound request to the hop.
func (x *forwarding) takePreviewToken(in *http.Request) {
	if !preview.InRequest(in.Header) {
		return
	}
	preview.Strip(x.out.Header)
	if token, found := preview.TokenOf(in, x.hop.site.Name()); found {
		x.hop.Purpose = purpose.Preview
		x.hop.previewToken = token
	}
}

// servePreviewLink responds to the links that enter and leave a preview, and reports whether the
// request was for one.
func (x *forwarding) servePreviewLink(w http.ResponseWriter) bool {
	switch u := x.proxied.In.URL; {
	case u.RawQuery == preview.ExitQuery:
		x.leavePreview(w)
	case strings.HasSuffix(u.Path, preview.Path): // the service may be routed by a path prefix
		x.enterPreview(w)
	default:
		return false
	}
	return true
}

func (x *forwarding) enterPreview(w http.ResponseWriter) {
	in, header := x.proxied.In, w.Header()
	cachecontrol.Forbid(header)
	header.Set(preview.Header, preview.Supported)
	if strings.HasPrefix(in.Header.Get("Accept"), "text/html") {
		writePreviewPage(w, http.StatusOK, preview.LinkPage())
		return
	}
	if len(in.Header[preview.Header]) == 0 { // the client would continue without a cookie, and so on stable
		replyPreviewLink.write(w, in, x.result)
		return
	}
	variant, err := x.hop.site.Canary(x, &x.hop.Request, x.hop.verifyToken)
	if err != nil {
		x.failed(w, x.proxied.Out, err)
		return
	}
	header.Set(preview.VariantHeader, variant)
	header.Set("Clear-Site-Data", `"cache"`) // it has stable's files
	x.setPreviewCookie(header, x.hop.previewToken)
	w.WriteHeader(http.StatusNoContent)
}

func (x *forwarding) leavePreview(w http.ResponseWriter) {
	cachecontrol.Forbid(w.Header())
	x.setPreviewCookie(w.Header(), "")
	// An absolute path could name another host, as //example.org/ does.
	_, page := path.Split(x.proxied.In.URL.EscapedPath())
	w.Header().Set("Location", "./"+page)
	w.Header().Set("Content-Length", "0")
	w.WriteHeader(http.StatusSeeOther)
}

func (x *forwarding) setPreviewCookie(header http.Header, token string) {
	preview.SetCookie(header, x.hop.site.Name(), token, reqkind.OverTLS(x.proxied.Out))
}

// sendPreview sends a request that has a token. Of a sticky session, it keeps only the endpoint and the unit.
func (x *forwarding) sendPreview(base http.RoundTripper, req *http.Request, config *Config) (*http.Response, error) {
	h, v := &x.hop, new(visit)
	v.begin(h.site, req, config.Sticky && !config.NoReplicaAffinity && !reqkind.IsGRPC(reqkind.ContentType(req.Header)))
	h.setVisit(v)
	if h.Request.Unit == "" && !v.Issued {
		h.Request.Unit = v.Unit // for the visitor's variants and flags at later hops
	}
	var err error
	if v.next, err = h.pickPreview(req.Context()); err != nil {
		closeBody(req.Body)
		return nil, err
	}
	resp, err := h.send(base, req)
	if err != nil {
		return nil, err
	}
	if h.pinEndpoint(req) {
		v.setCookie(req, resp, v.Tags)
	}
	if v.Page { // a test's browser may not add the header to WebSockets and the requests of workers
		x.setPreviewCookie(resp.Header, h.previewToken)
	}
	cachecontrol.Forbid(resp.Header)
	resp.Header.Set(preview.VariantHeader, h.Endpoint.Variant)
	return resp, nil
}

// pickPreview picks an untried endpoint of the canary that the request's token selects.
func (h *siteHop) pickPreview(ctx context.Context) (client.Pick, error) {
	return h.site.PickCanary(ctx, &h.Request, h.Affinity, h.verifyToken)
}

func (h *siteHop) verifyToken(target *donav1.PreviewTarget) error {
	return preview.Verify(h.previewToken, h.site.CookieKey(), h.site.Name(), target)
}

// rejectPreview writes an error response, which offers a browser the way back to the site.
func (x *forwarding) rejectPreview(w http.ResponseWriter, r *http.Request, reply *ingressReply) {
	cachecontrol.Forbid(w.Header())
	if reqkind.Of(r).Page {
		writePreviewPage(w, reply.status, preview.ErrorPage(reply.text))
	} else {
		reply.write(w, r, x.result)
	}
}

func writePreviewPage(w http.ResponseWriter, status int, page string) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Content-Length", strconv.Itoa(len(page)))
	w.Header().Set("X-Frame-Options", "DENY")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, page)
}
