package rehearsal

import (
	"cmp"
	"context"
	"errors"
	"io"
	"mime"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The limits of one request.
const (
	requestTimeout = 10 * time.Second // including its redirects and its body
	maxBody        = 2 << 20          // decoded bytes; the rest is not read
	maxHeader      = 64 << 10
	maxRedirects   = 5
)

const (
	userAgent = "dodona-rehearsal"
	// clientAddress is reserved for documentation. An application may trust a local address.
	clientAddress = "192.0.2.1"
	mediaHTML     = "text/html"
)

// DialFunc connects to an endpoint.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// NewTransport returns a transport for Evaluate. It uses no proxy, and decodes gzip.
func NewTransport(dial DialFunc) *http.Transport {
	return &http.Transport{
		MaxResponseHeaderBytes: maxHeader,
		DisableKeepAlives:      true, // a server may close an idle connection just as it is used
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, requestTimeout/2)
			defer cancel()
			conn, err := dial(ctx, network, address)
			if err != nil {
				return nil, dialError{err}
			}
			return conn, nil
		},
	}
}

// A dialError says nothing about the application: a firewall may separate it from the host.
type dialError struct{ error }

// A variant sends the requests of one side, one at a time.
type variant struct {
	name      string
	addresses []string
	exclude   []string
	transport http.RoundTripper

	endpoint string // of the current page and its assets
	visits   int
	requests int
	assets   map[string]assetResult // of this round, by asset.key
}

// A response is the result of a request and its redirects.
type response struct {
	status    int
	url       *url.URL // that gave the status
	mediaType string
	cors      bool
	body      []byte
	truncated bool
	latency   time.Duration

	err      error
	loops    bool
	redirect *url.URL // a target that was not followed
}

func (r *response) succeeded() bool { return r.err == nil && r.status/100 == 2 }

func (r *response) unreachable() bool { return errors.As(r.err, &dialError{}) }

// nextEndpoint selects the endpoint for a page.
func (v *variant) nextEndpoint() {
	v.endpoint = v.addresses[v.visits%len(v.addresses)]
	v.visits++
}

// get requests a URL as a new visitor would, and reads up to limit bytes of the body. It follows
// only safe redirects within the site, and connects only to the variant's endpoint.
func (v *variant) get(ctx context.Context, target *url.URL, page *donav1.Page, limit int64) (r response) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	began := time.Now()
	defer func() { r.latency = time.Since(began) }()
	jar, _ := cookiejar.New(nil) // cannot fail without options
	for range maxRedirects + 1 {
		r.url = target
		v.requests++
		resp, err := v.transport.RoundTrip(v.newRequest(ctx, target, page, jar))
		if err != nil {
			r.err = cmp.Or(ctx.Err(), err)
			return r
		}
		r.status = resp.StatusCode
		next := redirectTarget(target, resp)
		if next == nil {
			r.read(ctx, resp, limit)
			return r
		}
		_ = resp.Body.Close()
		if !v.mayFollow(target, next) {
			r.redirect = next
			return r
		}
		jar.SetCookies(target, resp.Cookies())
		next.Scheme, next.Host = target.Scheme, target.Host
		target = next
	}
	r.loops = true
	return r
}

// newRequest has the headers that a proxy would forward.
func (v *variant) newRequest(ctx context.Context, target *url.URL, page *donav1.Page, jar http.CookieJar) *http.Request {
	direct := *target
	direct.Scheme, direct.Host = "http", v.endpoint
	req := &http.Request{Method: http.MethodGet, URL: &direct, Host: target.Host, Header: http.Header{
		"Accept":            {cmp.Or(page.GetMediaType(), mediaHTML) + ",*/*;q=0.8"},
		"Origin":            {cmp.Or(page.GetCorsOrigin(), target.Scheme+"://"+target.Host)},
		"User-Agent":        {userAgent},
		"X-Forwarded-For":   {clientAddress},
		"X-Forwarded-Host":  {target.Host},
		"X-Forwarded-Proto": {target.Scheme},
	}}
	for _, cookie := range jar.Cookies(target) {
		req.AddCookie(cookie)
	}
	return req.WithContext(ctx)
}

func (r *response) read(ctx context.Context, resp *http.Response, limit int64) {
	defer func() { _ = resp.Body.Close() }()
	r.mediaType, _, _ = mime.ParseMediaType(resp.Header.Get("Content-Type"))
	r.cors = resp.Header.Get("Access-Control-Allow-Origin") != ""
	if r.status/100 != 2 || r.mediaType == "text/event-stream" {
		return
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, limit))
	if err != nil {
		r.err = cmp.Or(ctx.Err(), err)
	}
	r.body, r.truncated = body, int64(len(body)) == limit
}

var redirectStatuses = []int{
	http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect, http.StatusPermanentRedirect,
}

func redirectTarget(from *url.URL, resp *http.Response) *url.URL {
	location := resp.Header.Get("Location")
	if location == "" || !slices.Contains(redirectStatuses, resp.StatusCode) {
		return nil
	}
	next, err := from.Parse(location)
	if err != nil {
		return nil
	}
	next.User = nil
	next.Path = cmp.Or(next.Path, "/")
	return next
}

// mayFollow allows a redirect from HTTPS to HTTP, which the site's proxy would redirect back.
func (v *variant) mayFollow(from, to *url.URL) bool {
	return !leavesSite(from, to) && safepath.Safe(to.Path, v.exclude) && safepath.SafeQuery(to.RawQuery)
}

func leavesSite(from, to *url.URL) bool {
	return !sameHost(from, to) || to.Scheme != from.Scheme && to.Scheme != "http"
}

func sameHost(a, b *url.URL) bool { return strings.EqualFold(hostOf(a), hostOf(b)) }

// hostOf omits a default port.
func hostOf(u *url.URL) string {
	return strings.TrimSuffix(strings.TrimSuffix(u.Host, ":80"), ":443")
}
