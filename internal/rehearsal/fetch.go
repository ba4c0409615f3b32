package rehearsal

import (
	"bytes"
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

	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/safepath"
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

// A variant sends the requests of one side, one at a time. Only request, summarize and skim may be
// called concurrently.
type variant struct {
	name      string
	endpoints []string
	settings  *pluginv1.Rehearsal
	explorer  *explorer
	site      *url.URL // see Options.CanarySite
	isStable  bool
	pacer     pacer

	// Only the browser uses these.
	limiter *rate.Limiter
	files   fileCache
	faults  map[string]bool // the exceptions and missing files of all pages
	session session

	requests        int
	wasReached      bool
	hasServed       bool
	deniesFirstPage bool
	firstServed     map[string]*pageTarget // by endpoint
	assets          map[assetKey]*assetResult
	assetsForgotten time.Time
}

// newVariants returns both sides of a rehearsal of some pages. The caller sets their names and endpoints.
func newVariants(shared *explorer, settings *pluginv1.Rehearsal, pages int, unpaced bool) (stable, canary *variant) {
	create := func() *variant {
		return &variant{
			settings: settings, explorer: shared,
			firstServed: map[string]*pageTarget{}, assets: map[assetKey]*assetResult{}, faults: map[string]bool{},
		}
	}
	stable, canary = create(), create()
	stable.isStable = true
	stable.pacer, canary.pacer = newPacers(pages, unpaced)
	stable.limiter, canary.limiter = newLimiters(unpaced)
	stable.session.peer, canary.session.peer = &canary.session, &stable.session
	return stable, canary
}

// get waits for its turn, requests a URL as a new visitor would, and reads up to limit bytes of the body.
func (v *variant) get(ctx context.Context, endpoint string, target *url.URL, p *pageTarget, limit int64) response {
	v.pacer.wait(ctx)
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	began := time.Now()
	r := response{endpoint: endpoint, requested: target, url: target}
	if err := v.follow(ctx, &r, p, limit); err != nil {
		r.err, r.symptom, r.excused = cmp.Or(ctx.Err(), err), classify.Failure, false
	}
	r.latency = time.Since(began)
	v.pacer.mu.Lock() // it also guards the counters
	defer v.pacer.mu.Unlock()
	v.requests += r.requests
	if r.unreachable() {
		return r
	}
	v.wasReached, v.hasServed = true, v.hasServed || r.succeeded()
	v.pacer.record(&r)
	// A canary that has served nothing is starting, and uses no capacity.
	if r.throttled() && (v.hasServed || v.pacer.hasVisitors) {
		v.pacer.slowdown = slowInterval
	}
	return r
}

// follow completes a response. It follows only safe redirects within the site, and connects only
// to the response's endpoint.
func (v *variant) follow(ctx context.Context, r *response, p *pageTarget, limit int64) error {
	jar, _ := cookiejar.New(nil) // cannot fail without options
	for range maxRedirects + 1 {
		r.requests++
		req := v.newRequest(ctx, r.endpoint, r.url, p, v.headerFor(p, r.url))
		for _, cookie := range jar.Cookies(r.url) {
			req.AddCookie(cookie)
		}
		resp, err := v.explorer.Transport.RoundTrip(req)
		if err != nil {
			return err
		}
		v.setStatus(r, resp.StatusCode)
		next := classify.RedirectTarget(r.url, resp)
		if next == nil || r.symptom == classify.Failure {
			return r.read(resp, limit)
		}
		_ = resp.Body.Close()
		r.excusedRedirect = r.excusedRedirect || r.excused
		if !v.mayFollow(p, r.url, next) {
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

func (v *variant) setStatus(r *response, status int) {
	r.status = status
	r.symptom = classify.ExplicitStatus(status, v.settings.SuccessStatuses, v.settings.FailureStatuses)
	r.excused = slices.Contains(v.settings.SuccessStatuses, uint32(status))
}

// newRequest adds the headers that a proxy would forward, and that of the login.
func (v *variant) newRequest(ctx context.Context, endpoint string, target *url.URL, p *pageTarget, header http.Header) *http.Request {
	direct := *target
	direct.Scheme, direct.Host = "http", endpoint
	direct.RawQuery = discover.EscapeQuery(direct.RawQuery)
	header.Set("X-Forwarded-For", clientAddress)
	header.Set("X-Forwarded-Host", target.Host)
	header.Set("X-Forwarded-Proto", target.Scheme)
	if name := v.settings.Login.GetHeader(); name != "" && p.loggedIn {
		header.Set(name, v.explorer.Secret)
	}
	req := &http.Request{Method: http.MethodGet, URL: &direct, Host: target.Host, Header: header}
	return req.WithContext(ctx)
}

// locate returns the URL under which the variant serves a page.
func (v *variant) locate(u *url.URL) *url.URL {
	if v.site == nil {
		return u
	}
	moved := *u
	moved.Scheme, moved.Host = v.site.Scheme, v.site.Host
	return &moved
}

func (r *response) read(resp *http.Response, limit int64) (err error) {
	defer func() { _ = resp.Body.Close() }()
	r.header = resp.Header
	r.mediaType, _, _ = mime.ParseMediaType(resp.Header.Get("Content-Type"))
	if !r.succeeded() || r.mediaType == "text/event-stream" {
		return nil
	}
	body := bytes.NewBuffer(make([]byte, 0, min(max(resp.ContentLength, 0), limit)+bytes.MinRead))
	_, err = body.ReadFrom(io.LimitReader(resp.Body, limit))
	r.body = body.Bytes()
	r.truncated = int64(len(r.body)) == limit
	return err
}

// mayFollow reports whether a page may lead to a URL.
func (v *variant) mayFollow(p *pageTarget, from, to *url.URL) bool {
	isSafe := safepath.Safe(to.Path, v.settings.Exclude) && safepath.SafeQuery(to.RawQuery)
	// Every visitor follows the first page's redirects.
	isPublic := p.first || p.crawled && (safepath.SafePublicLink(to) || to.RequestURI() == from.RequestURI()+"/")
	if isPublic {
		isSafe = !safepath.Excluded(to.Path, v.settings.Exclude)
	}
	mayCrawl := p.robots == nil || p.robots.Allows(to)
	return isSafe && mayCrawl && !classify.LeavesSite(from, to)
}
