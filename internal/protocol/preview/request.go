package preview

import (
	"net/http"
	"slices"
	"strings"
)

// InRequest reports whether a request may have a token of any service. It does not allocate.
func InRequest(h http.Header) bool {
	hasCookie := func(line string) bool { return strings.Contains(line, CookiePrefix) }
	return len(h[Header]) > 0 || slices.ContainsFunc(h["Cookie"], hasCookie)
}

// TokenOf returns the token in the header, or else in the service's cookie. An empty token is
// found too, so that an unset variable cannot send a test to stable.
func TokenOf(req *http.Request, service string) (token string, found bool) {
	if values := req.Header[Header]; len(values) > 0 {
		return values[0], true
	}
	wanted := CookieName(service)
	// Request.Cookie would skip a malformed value, which must be rejected instead.
	for pair := range strings.SplitSeq(strings.Join(req.Header["Cookie"], ";"), ";") {
		name, value, _ := strings.Cut(pair, "=")
		if strings.TrimSpace(name) == wanted {
			return strings.TrimSpace(value), true
		}
	}
	return "", false
}

// Strip removes the tokens of all services from a request's header.
func Strip(h http.Header) {
	delete(h, Header)
	var kept []string
	for pair := range strings.SplitSeq(strings.Join(h["Cookie"], ";"), ";") {
		pair = strings.TrimSpace(pair)
		if pair != "" && !strings.HasPrefix(pair, CookiePrefix) {
			kept = append(kept, pair)
		}
	}
	delete(h, "Cookie")
	if len(kept) > 0 {
		h.Set("Cookie", strings.Join(kept, "; "))
	}
}

// SetCookie gives a browser the token until it closes. An empty token deletes the cookie.
func SetCookie(h http.Header, service, token string, secure bool) {
	cookie := http.Cookie{Name: CookieName(service), Value: token, Path: "/", HttpOnly: true, Secure: secure, SameSite: http.SameSiteLaxMode}
	if secure { // the POST with which a login provider returns must reach the canary too
		cookie.SameSite = http.SameSiteNoneMode
	}
	if token == "" {
		cookie.MaxAge = -1
	}
	h.Add("Set-Cookie", cookie.String())
}
