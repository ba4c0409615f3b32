package dona

import (
	"crypto/rand"
	"net/http"
	"net/textproto"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/sdk/dona/internal/hash"
)

// The sticky cookie is UNIT.TAG...PIN..., with the newest tag first. The unit is random. A tag
// proves that a variant has served the unit: it is a hash of the service name, followed by a
// signature of the unit and the variant.
const (
	stickyCookie   = "dona_sticky"
	stickyMaxAge   = 30 * 24 * 60 * 60 // seconds
	unitLength     = 26
	maxTags        = 12
	maxServiceTags = 3
	maxCookieValue = 1023
)

// visit is the sticky routing state of one request.
type visit struct {
	service *Service
	unit    string
	issued  bool     // the request had no valid cookie
	prefix  string   // of this service's tags
	tags    []string // of this service
	foreign []string // the tags of other services

	affinity bool     // the visitor keeps its endpoint
	seed     uint64   // a hash of the unit
	pins     []string // of all services, newest first
	kept     string   // the ID of the endpoint that a pin selected

	requestKind
	next      Pick // for hop.send to use
	searching bool // the request is being tried on variants that it was not assigned to
	search    searchResult
	held      *heldMiss

	tagStorage [maxServiceTags]string
	pinStorage [maxServicePins]string
}

// begin replaces v with the state of a new request.
func (v *visit) begin(service *Service, req *http.Request) {
	*v = visit{service: service, requestKind: kindOf(req), prefix: service.tagPrefix}
	v.tags, v.pins = v.tagStorage[:0], v.pinStorage[:0]
	value := stickyValue(req.Header)
	unit, fields, hasFields := strings.Cut(value, ".")
	if value == "" {
		unit, v.issued = rand.Text()[:unitLength], true
	}
	v.unit, v.seed = unit, hash.Sum(hash.Offset, unit)
	if !hasFields {
		return
	}
	for field := range strings.SplitSeq(fields, ".") {
		switch {
		case strings.HasPrefix(field, pinMark):
			v.pins = append(v.pins, field)
		case !strings.HasPrefix(field, v.prefix):
			v.foreign = append(v.foreign, field)
		case len(v.tags) < maxServiceTags:
			v.tags = append(v.tags, field)
		}
	}
}

// stickyValue returns the first sticky cookie that has a unit, or "". A browser may send several,
// such as one of a parent domain. It parses as Request.Cookies does, but does not allocate.
func stickyValue(h http.Header) string {
	isInvalid := func(c rune) bool { return c < ' ' || c > '~' || strings.ContainsRune(`"\`, c) }
	for _, line := range h["Cookie"] {
		for pair := range strings.SplitSeq(line, ";") {
			name, value, _ := strings.Cut(textproto.TrimString(pair), "=")
			if textproto.TrimString(name) != stickyCookie {
				continue
			}
			isQuoted := len(value) > 1 && value[0] == '"' && value[len(value)-1] == '"'
			if isQuoted {
				value = value[1 : len(value)-1]
			}
			unit, _, _ := strings.Cut(value, ".")
			wellFormed := len(unit) == unitLength && len(value) <= maxCookieValue
			if wellFormed && !strings.ContainsFunc(value, isInvalid) {
				return value
			}
		}
	}
	return ""
}

// tag returns the visitor's tag for a variant. It allocates only if the cookie lacks that tag.
func (v *visit) tag(variant string) string {
	signed := v.signer().sign(v.prefix, v.unit, variant)
	for _, tag := range v.tags {
		if signed.matches(tag[len(v.prefix):]) {
			return tag
		}
	}
	return v.prefix + string(signed[:])
}

func (v *visit) signer() *cookieSigner {
	if shared := v.service.cookieSigner.Load(); shared != nil {
		return shared
	}
	return processSigner
}

// misrouted reports whether a response must not count for or against its variant, because
// the missing resource may belong to another variant's page.
func (v *visit) misrouted(resp *http.Response, variant string) bool {
	return resp != nil && v.missing(resp) &&
		(v.searching || v.issued && v.fromPage || slices.ContainsFunc(v.tags, func(tag string) bool { return tag != v.tag(variant) }))
}

// setCookie adds the cookie to the response to the outbound request req, and keeps that
// response out of shared caches.
func (v *visit) setCookie(req *http.Request, resp *http.Response, tags []string) {
	fields := slices.Concat([]string{v.unit}, tags[:min(len(tags), maxServiceTags)], v.foreign)
	fields = append(fields[:min(len(fields), 1+maxTags)], v.pins[:min(len(v.pins), maxTags)]...)
	cookie := http.Cookie{
		Name: stickyCookie, Value: strings.Join(fields, "."),
		Path: "/", MaxAge: stickyMaxAge, HttpOnly: true, SameSite: http.SameSiteLaxMode, Secure: overTLS(req),
	}
	resp.Header.Add("Set-Cookie", cookie.String())
	makePrivate(resp.Header)
}

// overTLS reports whether the browser used TLS. Forwarding headers in an outbound request
// are the ingress's own, or those that IngressConfig.Rewrite kept.
func overTLS(out *http.Request) bool {
	first, _, _ := strings.Cut(out.Header.Get("Forwarded"), ",")
	return strings.HasPrefix(strings.ToLower(out.Header.Get("X-Forwarded-Proto")), "https") ||
		strings.Contains(strings.ToLower(strings.ReplaceAll(first, `"`, "")), "proto=https")
}
