package localport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// proxyHeaders show that an application has forwarded its visitor's headers. To add one, a page of
// another origin has to send a preflight request, which lacks it.
var proxyHeaders = []string{"X-Forwarded-For", "Forwarded", "X-Real-Ip", "X-Forwarded-Host", "X-Forwarded-Proto"}

var errOtherSite = errors.New("a browser has sent this request for a page of another site; " +
	"if your application forwards its visitor's headers, add X-Forwarded-For")

// hostsFile resolves only the names in this machine's hosts file.
var hostsFile = &net.Resolver{
	PreferGo: true,
	Dial:     func(context.Context, string, string) (net.Conn, error) { return nil, errors.ErrUnsupported },
}

// CheckBrowser returns an error if a web page has made a request to the local port with this number.
// The browser may run as the application's user.
func CheckBrowser(r *http.Request, port string) error {
	header := r.Header
	if len(header["Via"]) > 0 { // no page can set it
		return nil
	}
	target := url.URL{Host: r.Host}
	name, namesPort := target.Hostname(), cmp.Or(target.Port(), "80") == port
	proxied := slices.ContainsFunc(proxyHeaders, func(field string) bool { return len(header[field]) > 0 })
	if namesPort && !isLoopback(name) && isRebound(r, name, proxied) {
		return fmt.Errorf("a browser has sent this request to %.100q, which is not a name of this port; use its IP address, or a name in /etc/hosts", name)
	}
	if proxied {
		return nil
	}
	// Browsers send Sec-Fetch-Site only to a loopback name, and not always for a WebSocket.
	site, origin := header.Get("Sec-Fetch-Site"), header.Get("Origin")
	unmarked := site == "" && (len(header["Upgrade"]) > 0 || !isLoopback(name))
	otherOrigin := origin != "" && origin != "http://"+r.Host
	switch {
	case site == "cross-site", site == "same-site" && !hasPublicSource(header):
		return errOtherSite
	case unmarked && otherOrigin && namesPort:
		if hasBrowserAgent(header) {
			return errOtherSite
		}
	}
	return nil
}

// isRebound detects a page whose own name now resolves to loopback. Its requests have no mark and
// may have any header that a page can set, but it cannot change Host or Connection.
func isRebound(r *http.Request, name string, proxied bool) bool {
	header := r.Header
	// Firefox lets a page replace User-Agent. Node.js sends Accept-Language too, but with Sec-Fetch-Mode.
	disguised := len(header["Accept-Language"]) > 0 && len(header["Sec-Fetch-Mode"]) == 0
	if !hasBrowserAgent(header) && !disguised {
		return false
	}
	if proxied && !httpguts.HeaderValuesContainsToken(header["Connection"], "keep-alive") {
		return false
	}
	if _, err := netip.ParseAddr(name); err == nil { // such as 0.0.0.0
		return true
	}
	_, err := hostsFile.LookupHost(r.Context(), name)
	return err != nil
}

func hasBrowserAgent(header http.Header) bool {
	return strings.HasPrefix(header.Get("User-Agent"), "Mozilla/")
}

// hasPublicSource reports whether a request names a page that is not on this machine. If it is marked
// same-site, it was therefore first sent to another server.
func hasPublicSource(header http.Header) bool {
	source, err := url.Parse(cmp.Or(header.Get("Origin"), header.Get("Referer")))
	return err == nil && source.Host != "" && !isLoopback(source.Hostname())
}

// isLoopback reports whether browsers know that a host is this machine.
func isLoopback(host string) bool {
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.IsLoopback() && !ip.Is4In6()
	}
	return host == "localhost" || strings.HasSuffix(host, ".localhost")
}
