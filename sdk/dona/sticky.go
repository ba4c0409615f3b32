package dona

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"path"
	"slices"
	"strings"
)

// The sticky cookie is UNIT.TAG.TAG..., with the newest tag first. The unit is random. A tag
// proves that a variant has served the unit: it is a hash of the service name, followed by a
// signature of the unit and the variant.
const (
	stickyCookie   = "dona_sticky"
	stickyMaxAge   = 30 * 24 * 60 * 60 // seconds
	unitLength     = 26
	maxTags        = 12
	maxServiceTags = 3
)

// processKey signs tags while a service's snapshot has no key, as from an older host.
var processKey = []byte(rand.Text())

// visit is the sticky routing state of one request.
type visit struct {
	service *Service
	unit    string
	issued  bool     // the request had no valid cookie
	prefix  string   // of this service's tags
	tags    []string // of this service
	foreign []string // the tags of other services

	// Requests that are neither, such as those of API clients, have both set to false.
	page     bool // a browser loads a page
	fromPage bool // an open page makes the request

	retriable bool // another variant may be tried if the resource is missing
	code      bool // the path names a script or a style sheet
	next      Pick // for hop.pick to use
}

func newVisit(service *Service, req *http.Request) *visit {
	sum := sha256.Sum256([]byte(service.name))
	v := &visit{service: service, prefix: hex.EncodeToString(sum[:4])}
	fields := []string{""}
	if cookie, err := req.Cookie(stickyCookie); err == nil && len(cookie.Value) < 1024 {
		fields = strings.Split(cookie.Value, ".")
	}
	if len(fields[0]) != unitLength {
		fields, v.issued = []string{rand.Text()[:unitLength]}, true
	}
	v.unit = fields[0]
	for _, tag := range fields[1:] {
		if !strings.HasPrefix(tag, v.prefix) {
			v.foreign = append(v.foreign, tag)
		} else if len(v.tags) < maxServiceTags {
			v.tags = append(v.tags, tag)
		}
	}
	if mode := req.Header.Get("Sec-Fetch-Mode"); mode != "" {
		v.page, v.fromPage = mode == "navigate", mode != "navigate"
	} else { // browsers omit Sec-Fetch-* on plain HTTP
		v.page = strings.HasPrefix(req.Header.Get("Accept"), "text/html")
		v.fromPage = !v.page && (req.Referer() != "" || req.Header.Get("Origin") != "")
	}
	v.retriable = !v.page && !hasBody(req) && (req.Method == http.MethodGet || req.Method == http.MethodHead)
	v.code = slices.Contains([]string{".js", ".mjs", ".css"}, path.Ext(req.URL.Path))
	return v
}

func (v *visit) tag(variant string) string {
	key := processKey
	if shared := v.service.cookieKey.Load(); shared != nil {
		key = *shared
	}
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(v.prefix + v.unit + variant))
	return v.prefix + hex.EncodeToString(mac.Sum(nil)[:10])
}

// missing reports whether a variant lacks the resource. Servers of single-page applications
// respond to any unknown path with their index page.
func (v *visit) missing(resp *http.Response) bool {
	return v.retriable && (resp.StatusCode == http.StatusNotFound ||
		v.code && resp.StatusCode == http.StatusOK && strings.HasPrefix(contentType(resp.Header), "text/html"))
}

// misrouted reports whether a response must not count for or against its variant, because
// the missing resource may belong to another variant's page.
func (v *visit) misrouted(resp *http.Response, variant string) bool {
	return resp != nil && v.missing(resp) &&
		(v.issued && v.fromPage || slices.ContainsFunc(v.tags, func(tag string) bool { return tag != v.tag(variant) }))
}

// setCookie adds the cookie to the response to the outbound request req, and keeps that
// response out of shared caches.
func (v *visit) setCookie(req *http.Request, resp *http.Response, tags []string) {
	fields := slices.Concat([]string{v.unit}, tags[:min(len(tags), maxServiceTags)], v.foreign)
	cookie := http.Cookie{
		Name: stickyCookie, Value: strings.Join(fields[:min(len(fields), 1+maxTags)], "."),
		Path: "/", MaxAge: stickyMaxAge, HttpOnly: true, SameSite: http.SameSiteLaxMode, Secure: overTLS(req),
	}
	resp.Header.Add("Set-Cookie", cookie.String())

	directives := []string{"private"}
	for directive := range strings.SplitSeq(strings.Join(resp.Header["Cache-Control"], ","), ",") {
		directive = strings.TrimSpace(directive)
		switch name, _, _ := strings.Cut(strings.ToLower(directive), "="); name {
		case "no-cache": // it may list header fields, which applies only to shared caches
			directives = append(directives, name)
		case "no-store", "max-age", "must-revalidate", "no-transform", "immutable", "stale-while-revalidate", "stale-if-error":
			directives = append(directives, directive)
		}
	}
	resp.Header.Set("Cache-Control", strings.Join(directives, ", "))
	for name := range resp.Header { // CDNs and nginx prefer these to Cache-Control
		if strings.HasSuffix(name, "-Cache-Control") || name == "Surrogate-Control" || name == "Edge-Control" || name == "X-Accel-Expires" {
			delete(resp.Header, name)
		}
	}
}

// overTLS reports whether the browser used TLS. Forwarding headers in an outbound request
// are the ingress's own, or those that IngressConfig.Rewrite kept.
func overTLS(out *http.Request) bool {
	first, _, _ := strings.Cut(out.Header.Get("Forwarded"), ",")
	return strings.HasPrefix(strings.ToLower(out.Header.Get("X-Forwarded-Proto")), "https") ||
		strings.Contains(strings.ToLower(strings.ReplaceAll(first, `"`, "")), "proto=https")
}
