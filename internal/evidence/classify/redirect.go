package classify

import (
	"cmp"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The kinds of redirect. One WithinSite is a fault only if its target fails, or if ManyRoutes
// newly lead to that target. The others are faults unless stable redirects alike.
const (
	WithinSite  = donav1.RedirectKind_REDIRECT_KIND_WITHIN_SITE
	ToEntryPage = donav1.RedirectKind_REDIRECT_KIND_ENTRY_PAGE
	ToOtherSite = donav1.RedirectKind_REDIRECT_KIND_OTHER_SITE
	ToLocalhost = donav1.RedirectKind_REDIRECT_KIND_LOCAL
	ToItself    = donav1.RedirectKind_REDIRECT_KIND_LOOP
)

// ManyRoutes is how many routes must lead to one page for it to count as an error or entry page.
const ManyRoutes = 3

// RedirectTarget returns nil unless a response with the status of a redirect has a valid target. Without
// a Location, a browser uses an immediate Refresh. from is the URL as the visitor requested it.
func RedirectTarget(from *url.URL, resp *http.Response) *url.URL {
	location := resp.Header.Get("Location")
	if target, delay := ParseRefresh(resp.Header.Get("Refresh")); location == "" && delay == 0 {
		location = target
	}
	if location == "" || Status(resp.StatusCode) != Redirect {
		return nil
	}
	to, err := from.Parse(location)
	if err != nil {
		return nil
	}
	to.User = nil
	to.Path = cmp.Or(to.Path, "/")
	return to
}

// refresh follows HTML's rules, in which "url=" and the quotes are optional.
var refresh = regexp.MustCompile(`(?is)^\s*(?:(\d+)|\.)[\d.]*(?:\s*[;,]|\s)\s*(?:url\s*=\s*)?(?:'([^']*)|"([^"]*)|(.*))`)

// ParseRefresh reads a Refresh header, or the content of such a meta element. The target is empty if
// the value is invalid, or only reloads the page.
func ParseRefresh(value string) (target string, delay time.Duration) {
	if value == "" {
		return "", 0
	}
	match := refresh.FindStringSubmatch(value)
	if match == nil {
		return "", 0
	}
	seconds, _ := strconv.ParseUint(match[1], 10, 32) // 0 if it is empty, and the maximum if it is too large
	return strings.TrimSpace(match[2] + match[3] + match[4]), time.Duration(seconds) * time.Second
}

// KindOfRedirect classifies one redirect. A write cannot loop, because a GET follows it.
func KindOfRedirect(from, to *url.URL, isRead bool) donav1.RedirectKind {
	switch {
	case isRead && returnsToPage(from, to):
		return ToItself
	case !SameHost(from, to) && IsLocal(to):
		return ToLocalhost
	case LeavesSite(from, to):
		return ToOtherSite
	case IsEntryPage(to) && !IsEntryPage(from):
		return ToEntryPage
	}
	return WithinSite
}

// returnsToPage reports whether a redirect keeps the path, and either keeps the query or makes
// the page its own return address, as a login page does that requires a login.
func returnsToPage(from, to *url.URL) bool {
	if !SameHost(from, to) || cmp.Or(from.Path, "/") != to.Path {
		return false
	}
	if from.RawQuery == to.RawQuery {
		return true
	}
	for _, values := range to.Query() {
		back, err := url.Parse(values[0])
		isNested := err == nil && back.Path == from.Path && back.RawQuery == from.RawQuery
		if isNested && IsEntryPage(from) {
			return true
		}
	}
	return false
}

var entryPage = regexp.MustCompile(`(?i)(^|[^a-z])(install(er|ation)?|setup|log[-_]?in|sign[-_]?in|maintenance)($|[^a-z])`)

// IsEntryPage reports whether a URL names a page that an application shows instead of its content.
func IsEntryPage(u *url.URL) bool { return entryPage.MatchString(u.Path) }

var installer = regexp.MustCompile(`(?i)(^|[^a-z])(install(er|ation)?|setup)($|[^a-z])`)

// IsInstaller reports whether a URL names the entry page of an application that has no data yet.
func IsInstaller(u *url.URL) bool { return installer.MatchString(u.Path) }

// LeavesSite allows a change from HTTPS to HTTP, which the site's proxy would redirect back.
func LeavesSite(from, to *url.URL) bool {
	return !SameHost(from, to) || to.Scheme != from.Scheme && to.Scheme != "http"
}

// SameHost ignores case and default ports.
func SameHost(a, b *url.URL) bool { return strings.EqualFold(hostOf(a), hostOf(b)) }

func hostOf(u *url.URL) string {
	return strings.TrimSuffix(strings.TrimSuffix(u.Host, ":80"), ":443")
}

// IsLocal reports whether a browser would look for a URL on its own machine.
func IsLocal(u *url.URL) bool {
	ip := net.ParseIP(u.Hostname())
	return strings.EqualFold(u.Hostname(), "localhost") || ip.IsLoopback() || ip.IsUnspecified()
}

// SubmitsForm reports whether a redirect is the usual response to a write: it leads to an ordinary
// page, or to another site such as a payment provider.
func SubmitsForm(route string, kind donav1.RedirectKind) bool {
	return IsWrite(route) && (kind == WithinSite || kind == ToOtherSite)
}
