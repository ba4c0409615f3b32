// Package sticky reads, signs and writes the cookie that records a visitor's variants and endpoints.
package sticky

import (
	"crypto/rand"
	"net/http"
	"net/textproto"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/routing/hash"
)

// The sticky cookie is UNIT.TAG...PIN..., with the newest tag first. The unit is random. A tag
// proves that a variant has served the unit: it is a hash of the service name, followed by a
// signature of the unit and the variant.
const (
	cookieName     = "dona_sticky"
	maxAge         = 30 * 24 * 60 * 60 // seconds
	unitLength     = 26
	maxTags        = 12
	maxCookieValue = 1023
)

// MaxServiceTags is how many variants of one service the cookie lists.
const MaxServiceTags = 3

// Cookie is one service's view of a request's cookie. It must not be copied after Parse.
type Cookie struct {
	Unit   string
	Issued bool     // the request had no valid cookie, so the unit is new
	Tags   []string // of this service, newest first; not verified

	signer  *Signer
	seed    uint64   // a hash of the unit
	foreign []string // the tags of other services
	pins    []string // of all services, newest first

	tagStorage [MaxServiceTags]string
	pinStorage [maxServicePins]string
}

// Parse replaces c with the cookie in a request's header, or with a new one.
func (c *Cookie) Parse(signer *Signer, h http.Header) {
	*c = Cookie{signer: signer}
	c.Tags, c.pins = c.tagStorage[:0], c.pinStorage[:0]
	value := cookieValue(h)
	unit, fields, hasFields := strings.Cut(value, ".")
	if value == "" {
		unit, c.Issued = rand.Text()[:unitLength], true
	}
	c.Unit, c.seed = unit, hash.Sum(hash.Offset, unit)
	if !hasFields {
		return
	}
	for field := range strings.SplitSeq(fields, ".") {
		switch {
		case strings.HasPrefix(field, pinMark):
			c.pins = append(c.pins, field)
		case !strings.HasPrefix(field, c.signer.prefix):
			c.foreign = append(c.foreign, field)
		case len(c.Tags) < MaxServiceTags:
			c.Tags = append(c.Tags, field)
		}
	}
}

// HasCookie reports whether a request's header has a sticky cookie.
func HasCookie(h http.Header) bool { return cookieValue(h) != "" }

// cookieValue returns the first sticky cookie that has a unit, or "". A browser may send several,
// such as one of a parent domain. It parses as Request.Cookies does, but does not allocate.
func cookieValue(h http.Header) string {
	isInvalid := func(c rune) bool { return c < ' ' || c > '~' || strings.ContainsRune(`"\`, c) }
	for _, line := range h["Cookie"] {
		for pair := range strings.SplitSeq(line, ";") {
			name, value, _ := strings.Cut(textproto.TrimString(pair), "=")
			if textproto.TrimString(name) != cookieName {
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

// Tag returns the visitor's tag for a variant. It allocates only if the cookie lacks that tag.
func (c *Cookie) Tag(variant string) string {
	signed := c.signer.inUse().sign(c.signer.prefix, c.Unit, variant)
	for _, tag := range c.Tags {
		if signed.matches(tag[len(c.signer.prefix):]) {
			return tag
		}
	}
	return c.signer.prefix + string(signed[:])
}

// HasOtherTag reports whether the cookie lists any variant except the given one.
func (c *Cookie) HasOtherTag(variant string) bool {
	return slices.ContainsFunc(c.Tags, func(tag string) bool { return tag != c.Tag(variant) })
}

// Encode returns the Set-Cookie value in which tags replace those of this service.
func (c *Cookie) Encode(tags []string, secure bool) string {
	fields := slices.Concat([]string{c.Unit}, tags[:min(len(tags), MaxServiceTags)], c.foreign)
	fields = append(fields[:min(len(fields), 1+maxTags)], c.pins[:min(len(c.pins), maxTags)]...)
	cookie := http.Cookie{
		Name: cookieName, Value: strings.Join(fields, "."),
		Path: "/", MaxAge: maxAge, HttpOnly: true, SameSite: http.SameSiteLaxMode, Secure: secure,
	}
	return cookie.String()
}
