// Package fetch requests the pages of a rehearsal from one variant, with or without the browser, and
// reduces each response to a View. It enforces the pace, the size limits and what a page may send.
package fetch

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

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// The limits of one request.
const (
	RequestTimeout = 10 * time.Second // including its redirects and its body
	maxBody        = 2 << 20          // decoded bytes; the rest is not read
	maxHeader      = 64 << 10
	maxRedirects   = 5
)

const (
	UserAgent = "dodona-rehearsal"
	// ClientAddress is reserved for documentation. An application may trust a local address.
	ClientAddress = "192.0.2.1"
	MediaHTML     = "text/html"
)

// DialFunc connects to an endpoint.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// NewTransport returns a transport for rehearsal.Run. It uses no proxy, and decodes gzip.
func NewTransport(dial DialFunc) *http.Transport {
	return &http.Transport{
		MaxResponseHeaderBytes: maxHeader,
		DisableKeepAlives:      true, // a server may close an idle connection just as it is used
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, RequestTimeout/2)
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

// A Variant sends the requests of one side, one at a time. Only Request and Summarize may be
// called concurrently.
type Variant struct {
	Name      string
	Endpoints []string
	Settings  *pluginv1.Rehearsal
	explorer  *Explorer
	Site      *url.URL // see Options.CanarySite
	isStable  bool
	Pacer     Pacer
	Originals *Originals // only on the canary, if downloads are requested

	// Only the browser uses these.
	limiter *rate.Limiter
	files   fileCache
	Faults  map[string]bool // the exceptions and missing files of all pages
	Session Session

	Requests        int
	WasReached      bool
	HasServed       bool
	DeniesFirstPage bool
	FirstServed     map[string]*Target // by endpoint
	assets          map[assetKey]*assetResult
	assetsForgotten time.Time
	misses          map[string]int // files that are not found, by top directory; negative once one works
	latest          reading
}

// NewVariants returns both sides of a rehearsal of some pages. The caller sets their names and endpoints.
func NewVariants(shared *Explorer, settings *pluginv1.Rehearsal, pages int, unpaced bool) (stable, canary *Variant) {
	create := func() *Variant {
		return &Variant{
			Settings: settings, explorer: shared,
			FirstServed: map[string]*Target{}, assets: map[assetKey]*assetResult{}, Faults: map[string]bool{},
			misses: map[string]int{},
		}
	}
	stable, canary = create(), create()
	stable.isStable = true
	stable.Pacer, canary.Pacer = newPacers(pages, unpaced)
	stable.limiter, canary.limiter = newLimiters(unpaced)
	stable.Session.peer, canary.Session.peer = &canary.Session, &stable.Session
	return stable, canary
}

// Get waits for its turn, requests a URL as a new visitor would, and reads up to limit bytes of the body.
func (v *Variant) Get(ctx context.Context, endpoint string, target *url.URL, p *Target, limit int64) Response {
	return v.get(ctx, endpoint, target, p, limit, func(*Response) {})
}

// Request returns the response for a page, with its body. An earlier response, which may be nil, saves
// reading the same document again.
func (v *Variant) Request(ctx context.Context, endpoint string, p *Target, earlier *Response) Response {
	return v.get(ctx, endpoint, v.Locate(p.URL), p, maxBody, func(r *Response) { v.readDocument(p, r, earlier) })
}

// get calls read for each body. The time for that is not part of the latency.
func (v *Variant) get(ctx context.Context, endpoint string, target *url.URL, p *Target, limit int64, read func(*Response)) Response {
	v.Pacer.wait(ctx)
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	began := time.Now()
	r := Response{Endpoint: endpoint, Requested: target, URL: target, isHEAD: p.usesHEAD}
	var reading time.Duration
	err := v.follow(ctx, &r, p, limit, func() {
		began := time.Now()
		read(&r)
		reading += time.Since(began)
	})
	if err != nil {
		r.Err, r.Symptom, r.Excused = cmp.Or(ctx.Err(), err), classify.Failure, false
	}
	r.Latency = time.Since(began) - reading
	v.Pacer.mu.Lock() // it also guards the counters
	defer v.Pacer.mu.Unlock()
	v.Requests += r.requests
	if r.Unreachable() {
		return r
	}
	v.WasReached, v.HasServed = true, v.HasServed || r.Succeeded()
	v.Pacer.record(&r)
	// A canary that has served nothing is starting, and uses no capacity.
	if r.Throttled() && (v.HasServed || v.Pacer.hasVisitors) {
		v.Pacer.throttle(&r)
	}
	return r
}

// follow completes a response. It follows only safe redirects within the site, and connects only
// to the response's endpoint.
func (v *Variant) follow(ctx context.Context, r *Response, p *Target, limit int64, read func()) error {
	jar, _ := cookiejar.New(nil) // cannot fail without options
	isTemporary := false
	for range maxRedirects + 1 {
		r.requests++
		req := v.newRequest(ctx, r.Endpoint, r.URL, p, headerFor(p, r.URL))
		for _, cookie := range jar.Cookies(r.URL) {
			req.AddCookie(cookie)
		}
		resp, err := v.explorer.Transport.RoundTrip(req)
		if err != nil {
			return err
		}
		v.setStatus(r, resp.StatusCode)
		next := classify.RedirectTarget(r.URL, resp)
		if next != nil && r.Symptom != classify.Failure {
			_ = resp.Body.Close()
			r.ExcusedRedirect = r.ExcusedRedirect || r.Excused
			isTemporary = isTemporary || r.Status != http.StatusMovedPermanently && r.Status != http.StatusPermanentRedirect
		} else {
			if err := r.read(resp, limit); err != nil {
				return err
			}
			read()
			if next = r.refreshTarget(); next == nil {
				return nil
			}
			if !v.mayFollow(p, r.URL, next) {
				r.Unfollowed = next
				return nil
			}
			*r = r.withoutContent()
			r.endsAtLoginForm, r.Refreshed = false, true
		}
		r.Permanent = !isTemporary
		if !v.mayFollow(p, r.URL, next) {
			r.Redirect = next
			return nil
		}
		jar.SetCookies(r.URL, resp.Cookies())
		next.Scheme, next.Host = r.URL.Scheme, r.URL.Host
		r.URL = next
	}
	r.Symptom, r.Excused = classify.RedirectLoop, false
	return nil
}

func (v *Variant) setStatus(r *Response, status int) {
	r.Status = status
	r.Symptom = classify.ExplicitStatus(status, v.Settings.SuccessStatuses, v.Settings.FailureStatuses)
	r.Excused = slices.Contains(v.Settings.SuccessStatuses, uint32(status))
}

// newRequest adds the headers that a proxy would forward, and that of the login.
func (v *Variant) newRequest(ctx context.Context, endpoint string, target *url.URL, p *Target, header http.Header) *http.Request {
	direct := *target
	direct.Scheme, direct.Host = "http", endpoint
	direct.RawQuery = discover.EscapeQuery(direct.RawQuery)
	header.Set("X-Forwarded-For", ClientAddress)
	header.Set("X-Forwarded-Host", target.Host)
	header.Set("X-Forwarded-Proto", target.Scheme)
	if name := v.Settings.Login.GetHeader(); name != "" && p.LoggedIn {
		header.Set(name, v.explorer.Secret)
	}
	req := &http.Request{Method: http.MethodGet, URL: &direct, Host: target.Host, Header: header}
	if p.usesHEAD {
		req.Method = http.MethodHead
	}
	return req.WithContext(ctx)
}

// Locate returns the URL under which the variant serves a page.
func (v *Variant) Locate(u *url.URL) *url.URL {
	if v.Site == nil {
		return u
	}
	moved := *u
	moved.Scheme, moved.Host = v.Site.Scheme, v.Site.Host
	return &moved
}

func (r *Response) read(resp *http.Response, limit int64) (err error) {
	defer func() { _ = resp.Body.Close() }()
	r.header, r.length = resp.Header, resp.ContentLength
	r.MediaType, _, _ = mime.ParseMediaType(resp.Header.Get("Content-Type"))
	if !r.Succeeded() || r.MediaType == "text/event-stream" {
		return nil
	}
	body := bytes.NewBuffer(make([]byte, 0, min(max(resp.ContentLength, 0), limit)+bytes.MinRead))
	_, err = body.ReadFrom(io.LimitReader(resp.Body, limit))
	r.Body = body.Bytes()
	r.Truncated = int64(len(r.Body)) == limit
	isWhole := !r.isHEAD && !r.Truncated
	if isWhole || resp.StatusCode == http.StatusNoContent {
		r.length = int64(len(r.Body))
	}
	return err
}

// mayFollow reports whether a page may lead to a URL.
func (v *Variant) mayFollow(p *Target, from, to *url.URL) bool {
	isSafe := safepath.Safe(to.Path, v.Settings.Exclude) && safepath.SafeQuery(to.RawQuery)
	isLikeALink := safepath.SafePublicLink(to) || to.RequestURI() == from.RequestURI()+"/"
	// Every visitor follows the first page's redirects.
	isCrawledLink := p.Crawled && isLikeALink
	mayHaveAnyName := p.First || v.explorer.Static || isCrawledLink
	if mayHaveAnyName {
		isSafe = !safepath.Excluded(to.Path, v.Settings.Exclude)
	}
	mayCrawl := p.Robots == nil || p.Robots.Allows(to)
	return isSafe && mayCrawl && !classify.LeavesSite(from, to)
}
