package reqkind

import (
	"net/http"
	"net/url"
	"strings"
)

// ContentType returns the Content-Type header without canonicalizing its name.
func ContentType(h http.Header) string {
	if values := h["Content-Type"]; len(values) > 0 {
		return values[0]
	}
	return ""
}

// IsGRPC reports whether a content type is that of gRPC. It excludes gRPC-Web.
func IsGRPC(contentType string) bool {
	rest, ok := strings.CutPrefix(contentType, "application/grpc")
	endsThere := rest == "" || rest[0] == '+' || rest[0] == ';'
	return ok && endsThere
}

// IsGRPCWeb reports whether a content type is that of gRPC-Web.
func IsGRPCWeb(contentType string) bool {
	return strings.HasPrefix(contentType, "application/grpc-web")
}

// OverTLS reports whether the browser used TLS. Forwarding headers in an outbound request
// are the ingress's own, or those that IngressConfig.Rewrite kept.
func OverTLS(out *http.Request) bool {
	first, _, _ := strings.Cut(out.Header.Get("Forwarded"), ",")
	return strings.HasPrefix(strings.ToLower(out.Header.Get("X-Forwarded-Proto")), "https") ||
		strings.Contains(strings.ToLower(strings.ReplaceAll(first, `"`, "")), "proto=https")
}

// SiteOf returns the URL of the first page, as the visitor of an outbound request would write it.
func SiteOf(req *http.Request) url.URL {
	site := url.URL{Scheme: "http", Host: strings.ToLower(req.Host), Path: "/"}
	if OverTLS(req) {
		site.Scheme = "https"
	}
	return site
}
