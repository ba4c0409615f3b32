package rehearsal

import (
	"cmp"
	"context"
	"io"
	"mime"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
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
	endpoints []string
	settings  *pluginv1.Rehearsal
	transport http.RoundTripper
	pacer     pacer

	requests        int
	wasReached      bool
	hasServed       bool
	firstServed     map[string]*page // by endpoint
	assets          map[assetKey]*assetResult
	assetsForgotten time.Time
}

// get waits for its turn, requests a URL as a new visitor would, and reads up to limit bytes of the body.
func (v *variant) get(ctx context.Context, endpoint string, target *url.URL, page *donav1.Page, limit int64) response {
	v.pacer.wait(ctx)
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	began := time.Now()
	r := response{endpoint: endpoint, requested: target, url: target}
	if err := v.follow(ctx, &r, page, limit); err != nil {
		r.err, r.symptom, r.excused = cmp.Or(ctx.Err(), err), classify.Failure, false
	}
	r.latency = time.Since(began)
	v.requests += r.requests
	if r.unreachable() {
		return r
	}
	v.wasReached, v.hasServed = true, v.hasServed || r.succeeded()
	v.pacer.record(&r)
	// A canary that has served nothing is starting, and uses no capacity.
	if r.throttled() && (v.hasServed || v.pacer.hasVisitors) {
		v.pacer.throttled = true
	}
	return r
}

// follow completes a response. It follows only safe redirects within the site, and connects only
// to the response's endpoint.
func (v *variant) follow(ctx context.Context, r *response, page *donav1.Page, limit int64) error {
	jar, _ := cookiejar.New(nil) // cannot fail without options
	for range maxRedirects + 1 {
		r.requests++
		resp, err := v.transport.RoundTrip(newRequest(ctx, r.endpoint, r.url, page, jar))
		if err != nil {
			return err
		}
		r.status = resp.StatusCode
		r.symptom = classify.ExplicitStatus(r.status, v.settings.SuccessStatuses, v.settings.FailureStatuses)
		r.excused = slices.Contains(v.settings.SuccessStatuses, uint32(r.status))
		next := classify.RedirectTarget(r.url, resp)
		if next == nil || r.symptom == classify.Failure {
			return r.read(resp, limit)
		}
		_ = resp.Body.Close()
		r.excusedRedirect = r.excusedRedirect || r.excused
		if !v.mayFollow(r.url, next) {
			r.redirect = next
			return nil
		}
		jar.SetCookies(r.url, resp.Cookies())
		next.Scheme, next.Host = r.url.Scheme, r.url.Host
		r.url = next
	}
	r.symptom, r.excused = classify.RedirectLoop, false
	return nil
}

// newRequest has the headers that a proxy would forward.
func newRequest(ctx context.Context, endpoint string, target *url.URL, page *donav1.Page, jar http.CookieJar) *http.Request {
	direct := *target
	direct.Scheme, direct.Host = "http", endpoint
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

func (r *response) read(resp *http.Response, limit int64) (err error) {
	defer func() { _ = resp.Body.Close() }()
	r.header = resp.Header
	r.mediaType, _, _ = mime.ParseMediaType(resp.Header.Get("Content-Type"))
	if !r.succeeded() || r.mediaType == "text/event-stream" {
		return nil
	}
	r.body, err = io.ReadAll(io.LimitReader(resp.Body, limit))
	r.truncated = int64(len(r.body)) == limit
	return err
}

func (v *variant) mayFollow(from, to *url.URL) bool {
	return !classify.LeavesSite(from, to) && safepath.Safe(to.Path, v.settings.Exclude) && safepath.SafeQuery(to.RawQuery)
}
