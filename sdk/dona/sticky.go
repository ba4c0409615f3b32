package dona

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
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

	affinity bool     // the visitor keeps its endpoint
	seed     uint64   // a hash of the unit
	pins     []string // of all services, newest first
	kept     string   // the ID of the endpoint that a pin selected

	requestKind
	next      Pick // for hop.send to use
	searching bool // the request is being tried on variants that it was not assigned to
	search    searchResult
	held      *heldMiss
}

func newVisit(service *Service, req *http.Request) *visit {
	sum := sha256.Sum256([]byte(service.name))
	v := &visit{service: service, requestKind: kindOf(req), prefix: hex.EncodeToString(sum[:4])}
	fields := []string{""}
	if cookie, err := req.Cookie(stickyCookie); err == nil && len(cookie.Value) < 1024 {
		fields = strings.Split(cookie.Value, ".")
	}
	if len(fields[0]) != unitLength {
		fields, v.issued = []string{rand.Text()[:unitLength]}, true
	}
	v.unit, v.seed = fields[0], hash.Sum(hash.Offset, fields[0])
	for _, tag := range fields[1:] {
		if strings.HasPrefix(tag, pinMark) {
			v.pins = append(v.pins, tag)
		} else if !strings.HasPrefix(tag, v.prefix) {
			v.foreign = append(v.foreign, tag)
		} else if len(v.tags) < maxServiceTags {
			v.tags = append(v.tags, tag)
		}
	}
	return v
}

func (v *visit) tag(variant string) string { return v.prefix + v.sign(variant) }

func (v *visit) sign(text string) string {
	key := processKey
	if shared := v.service.cookieKey.Load(); shared != nil {
		key = *shared
	}
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(v.prefix + v.unit + text))
	return hex.EncodeToString(mac.Sum(nil)[:10])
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
