package ingress

import (
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/dodona-project/dodona/internal/client/hop"
)

// maxQueryParameters is the most that package url parses.
const maxQueryParameters = 10000

var (
	forwardingField = regexp.MustCompile(`(?i)^(forwarded$|x.forwarded.|x.real.ip$|dona.caller$|dona.forwarded.unit$)`)
	invalidInPath   = regexp.MustCompile(`[^\w%/.~!$&'()*+,;=:@[\]-]+`)
)

// prepare makes the outbound request. Its URL and header are copies.
func (x *forwarding) prepare(in *http.Request, scheme string) error {
	if _, ok := x.Context.(hop.CancelNotifier); ok {
		x.out = *in.WithContext(notifying{x})
	} else {
		x.out = *in.WithContext(x)
	}
	out := &x.out
	x.proxied = httputil.ProxyRequest{In: in, Out: out}
	x.url = *in.URL
	x.url.Scheme = scheme
	if !x.transparent {
		x.url.RawQuery = cleanQuery(in.URL.RawQuery)
	}
	x.url.RawPath = escapeRawPath(in.URL.RawPath)
	out.URL, out.Header, out.Trailer, out.Close = &x.url, x.outboundHeader(in), in.Trailer.Clone(), false
	if in.ContentLength == 0 {
		out.Body = nil
	} else if len(in.Trailer) > 0 {
		maps.DeleteFunc(out.Trailer, func(name string, _ []string) bool {
			return !httpguts.ValidTrailerHeader(name) || forwardingField.MatchString(name)
		})
		out.Body, out.ContentLength, out.TransferEncoding = trailerBody{in.Body, in.Trailer, out.Trailer}, -1, []string{"chunked"}
	}
	if !httpguts.HeaderValuesContainsToken(in.Header["Connection"], "Upgrade") {
		return nil
	}
	protocol := in.Header.Get("Upgrade")
	if strings.ContainsFunc(protocol, func(c rune) bool { return c < ' ' || c > '~' }) {
		return fmt.Errorf("client tried to switch to invalid protocol %q", protocol)
	}
	// After an h2c upgrade, further requests would bypass routing and accounting.
	if protocol != "" && !strings.Contains(strings.ToLower(protocol), "h2c") {
		out.Header["Connection"], out.Header["Upgrade"] = []string{"Upgrade"}, []string{protocol}
	}
	return nil
}

// escapeRawPath escapes the bytes for which URL.EscapedPath would discard a raw path, and
// with it the client's own escapes, such as %2F.
func escapeRawPath(raw string) string {
	if raw == "" {
		return ""
	}
	return invalidInPath.ReplaceAllStringFunc(raw, url.PathEscape)
}

// trailerBody fills in the announced trailers, whose values arrive at the end of the body.
type trailerBody struct {
	io.ReadCloser
	from, to http.Header
}

func (b trailerBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF { //nolint:errorlint // as io.Reader specifies
		for name, values := range b.to {
			if values == nil {
				b.to[name] = b.from[name]
			}
		}
	}
	return n, err
}

func (x *forwarding) outboundHeader(in *http.Request) http.Header {
	const added = 4
	out, storage := x.header, slices.Grow(x.values, len(in.Header)+added)
	set := func(name string, values ...string) {
		storage = append(storage, values...)
		out[name] = slices.Clip(storage[len(storage)-len(values):])
	}
	connection := in.Header["Connection"]
	for name, values := range in.Header {
		switch {
		case name == "Te" && httpguts.HeaderValuesContainsToken(values, "trailers"):
			set(name, "trailers")
		case hopByHop(name, connection):
		case x.transparent, name != "Forwarded" && name != "X-Forwarded-For":
			set(name, values...)
		}
	}
	if x.transparent {
		x.values = storage
		return out
	}
	if client, _, err := net.SplitHostPort(in.RemoteAddr); err == nil {
		set("X-Forwarded-For", client)
	}
	set("X-Forwarded-Host", in.Host)
	if in.TLS == nil {
		set("X-Forwarded-Proto", "http")
	} else {
		set("X-Forwarded-Proto", "https")
	}
	via := "1.1 dona"
	if in.ProtoMajor == 2 {
		via = "2 dona"
	} else if in.ProtoMinor == 0 {
		via = "1.0 dona"
	}
	if earlier := out["Via"]; len(earlier) > 0 {
		via = strings.Join(earlier, ", ") + ", " + via
	}
	set("Via", via)
	x.values = storage
	return out
}

// omitDefaultAgent stops net/http from adding its own User-Agent.
func omitDefaultAgent(header http.Header) {
	if header["User-Agent"] == nil {
		header["User-Agent"] = nil
	}
}

// hopByHop reports whether a header applies to one connection only.
func hopByHop(name string, connection []string) bool {
	switch name {
	case "Connection", "Proxy-Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Te", "Trailer", "Transfer-Encoding", "Upgrade":
		return true
	}
	return httpguts.HeaderValuesContainsToken(connection, name)
}

// copyEndToEnd adds the headers that are not hop-by-hop. The maps may then share values.
func copyEndToEnd(to, from http.Header) {
	connection, empty := from["Connection"], len(to) == 0
	for name, values := range from {
		switch {
		case hopByHop(name, connection):
		case empty:
			to[name] = values
		default:
			to[name] = append(to[name], values...)
		}
	}
}

// cleanQuery drops the parameters that package url cannot parse, so that an endpoint
// receives none that the application could not inspect.
func cleanQuery(query string) string {
	if _, err := url.PathUnescape(query); err == nil && !strings.Contains(query, ";") && strings.Count(query, "&") < maxQueryParameters {
		return query
	}
	valid, _ := url.ParseQuery(query)
	return valid.Encode()
}
