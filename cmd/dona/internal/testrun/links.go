package testrun

import (
	"bytes"
	"compress/gzip"
	"io"
	"mime"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// maxRewrittenBody limits the bodies in which links are replaced. Larger ones pass unchanged.
const maxRewrittenBody = 16 << 20

var (
	// absoluteURL matches up to the end of the host, also with the escaped slashes of JSON.
	absoluteURL  = regexp.MustCompile(`(?i)(?:\b(?:https?|wss?):)?(?://|\\/\\/)(?:\[[\da-f:]+\]|[\w-]+(?:\.[\w-]+)*)(?::\d+)?`)
	textType     = regexp.MustCompile(`^text/(?:html|plain|css)$|[/+](?:json|xml|javascript)$`)
	siteOnly     = regexp.MustCompile(`(?i);\s*domain\s*=[^;]*`)
	secureOnly   = regexp.MustCompile(`(?i);\s*secure\s*(;|$)`)
	mustBeSecure = regexp.MustCompile(`(?i)^\s*__(?:secure|host)-|;\s*(?:samesite\s*=\s*none|partitioned)`)
	withoutTLS   = strings.NewReplacer("https", "http", "wss", "ws")
)

// links keeps a client on a proxy, by replacing the URLs of the site and of both versions in responses.
type links struct {
	proxy *url.URL
	hosts []string // as from normalHost
}

// newLinks ignores the sites that are nil.
func newLinks(proxy *url.URL, sites ...*url.URL) *links {
	l := &links{proxy: proxy}
	for _, site := range sites {
		if site != nil {
			l.hosts = append(l.hosts, normalHost(site.Host))
		}
	}
	return l
}

// normalHost is the same for the spellings of a host that usually lead to one site.
func normalHost(host string) string {
	host = strings.TrimPrefix(strings.ToLower(host), "www.")
	if port, isLocal := strings.CutPrefix(host, "localhost:"); isLocal {
		host = loopbackHost + ":" + port
	}
	return strings.TrimSuffix(strings.TrimSuffix(host, ":443"), ":80")
}

func (l *links) replace(text []byte) []byte {
	return absoluteURL.ReplaceAllFunc(text, func(match []byte) []byte {
		slashes, host := bytes.IndexAny(match, `/\`), bytes.LastIndexByte(match, '/')+1
		if !slices.Contains(l.hosts, normalHost(string(match[host:]))) {
			return match
		}
		scheme := withoutTLS.Replace(strings.ToLower(string(match[:slashes])))
		return []byte(scheme + string(match[slashes:host]) + l.proxy.Host)
	})
}

func (l *links) rewriteHeader(header http.Header) {
	for name, values := range header {
		if name == "Set-Cookie" {
			header[name] = localCookies(values)
			continue
		}
		for i, value := range values {
			// A query may have a callback URL that another site compares with the registered one.
			if to, query, hasQuery := strings.Cut(value, "?"); hasQuery && name == "Location" {
				values[i] = string(l.replace([]byte(to))) + "?" + query
			} else {
				values[i] = string(l.replace([]byte(value)))
			}
		}
	}
}

// localCookies lets a client send the site's cookies to the proxy. A browser requires Secure for some
// cookies and accepts it on loopback, whereas other clients would not send them. So those get both forms.
func localCookies(lines []string) (local []string) {
	for _, line := range lines {
		line = siteOnly.ReplaceAllString(line, "")
		plain := secureOnly.ReplaceAllString(line, "$1")
		if plain != line && mustBeSecure.MatchString(line) {
			local = append(local, line)
		}
		local = append(local, plain)
	}
	return local
}

// rewriteBody changes nothing about a response without such a link.
func (l *links) rewriteBody(resp *http.Response) error {
	mediaType, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	isWhole := resp.StatusCode >= http.StatusOK && resp.StatusCode != http.StatusPartialContent
	if !isWhole || !textType.MatchString(mediaType) {
		return nil
	}
	sent, err := io.ReadAll(io.LimitReader(resp.Body, maxRewrittenBody))
	if err != nil {
		return err
	}
	rest := resp.Body
	setBody := func(start []byte) {
		resp.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(bytes.NewReader(start), rest), rest}
	}
	setBody(sent)
	text := decompress(sent, resp.Header.Get("Content-Encoding"))
	if max(len(sent), len(text)) >= maxRewrittenBody {
		return nil
	}
	if replaced := l.replace(text); !bytes.Equal(replaced, text) {
		setBody(replaced)
		resp.ContentLength = int64(len(replaced))
		resp.Header.Set("Content-Length", strconv.Itoa(len(replaced)))
		resp.Header.Del("Content-Encoding")
	}
	return nil
}

// decompress returns nil if it cannot, so that the client gets what the version has sent.
func decompress(body []byte, encoding string) []byte {
	if encoding == "" {
		return body
	}
	reader, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return nil
	}
	text, err := io.ReadAll(io.LimitReader(reader, maxRewrittenBody))
	if err != nil {
		return nil
	}
	return text
}
