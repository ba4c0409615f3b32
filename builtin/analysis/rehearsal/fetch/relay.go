package fetch

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
)

// The limits of the browser's requests. Rates are per second.
const (
	maxConcurrent = 6
	stableRate    = 20
	canaryRate    = 100
	throttledRate = 4
	maxFile       = 16 << 20
	maxPageBytes  = 64 << 20
	maxDocuments  = 12
)

// ErrNotRelayed is a limit of the rehearsal, and no fault of the page.
var ErrNotRelayed = errors.New("the response is too large, or a stream")

func newLimiters(unpaced bool) (stable, canary *rate.Limiter) {
	if unpaced {
		return rate.NewLimiter(rate.Inf, 1), rate.NewLimiter(rate.Inf, 1)
	}
	return rate.NewLimiter(stableRate, stableRate), rate.NewLimiter(canaryRate, canaryRate)
}

// A relay decides which requests of one visit are sent, and sends them.
type relay struct {
	variant  *Variant
	endpoint string
	page     *Target
	start    *url.URL
	slots    chan struct{}

	mu          sync.Mutex
	requests    int
	bytes       int
	document    Response
	posted      bool // the document is the response to a form
	loginWrites int
	loginStatus int // of the latest of those
	data        map[string]*View
	problems    map[string]string // by URL
	lateScript  bool              // one of its own scripts has timed out
	code        uint32            // the sum of the checksums of its own scripts and style sheets
	// undelivered is a request for the page's own script or data, and doubtful one that may be.
	undelivered, doubtful string
}

func (v *Variant) newRelay(endpoint string, p *Target, start *url.URL) *relay {
	return &relay{
		variant: v, endpoint: endpoint, page: p, start: start, slots: make(chan struct{}, maxConcurrent),
		document: Response{Endpoint: endpoint, Requested: start, URL: start, Symptom: classify.Failure, Err: context.DeadlineExceeded},
		data:     map[string]*View{}, problems: map[string]string{},
	}
}

func (y *relay) handle(ctx context.Context, r *browser.Request) *browser.Response {
	switch {
	case r.Kind == browser.Document:
		return y.navigate(ctx, r)
	case classify.SameHost(y.start, r.URL):
		return y.ownFile(ctx, r)
	case classify.IsLocal(r.URL):
		return y.localFile(ctx, r)
	}
	got := y.publicFile(ctx, r)
	if got == nil {
		y.noteUndelivered(r)
	}
	return got
}

// noteUndelivered records a request without which the page may not show its content. A write, or a
// request to another site, is often only for statistics. A GraphQL query is a read, although it uses POST.
func (y *relay) noteUndelivered(r *browser.Request) {
	if r.Kind != browser.Script && r.Kind != browser.Data {
		return
	}
	isOwn := classify.SameHost(y.start, r.URL) || classify.IsLocal(r.URL) && r.Kind == browser.Data
	isQuery := bytes.Contains(r.Body, []byte(`"query"`))
	name := fmt.Sprintf("%.16s %.120s", r.Method, assetName(y.start, r.URL))
	y.mu.Lock()
	defer y.mu.Unlock()
	if isOwn && (r.Method == http.MethodGet || isQuery) {
		y.undelivered = cmp.Or(y.undelivered, name)
	}
	y.doubtful = cmp.Or(y.doubtful, name)
}

// maySend applies to the site's own URLs. A page may load the code and data that every visitor's
// browser would. It can do without an image whose URL names an action.
func (y *relay) maySend(r *browser.Request) bool {
	isPage := r.Kind == browser.Document || r.Kind == browser.Frame
	isStart := r.URL.Path == y.start.Path && maps.EqualFunc(r.URL.Query(), y.start.Query(), slices.Equal)
	switch {
	case safepath.Excluded(r.URL.Path, y.variant.Settings.Exclude):
		return false
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return y.mayLogIn(r)
	case r.AfterSubmit && r.Kind == browser.Document, isStart:
		return true
	case isPage:
		return y.variant.mayFollow(y.page, y.start, r.URL)
	case r.Kind != browser.Image, classify.StaticExtension(r.URL.Path) != "": // such as delete.svg
		return true
	}
	values := slices.Concat(slices.Collect(maps.Values(r.URL.Query()))...)
	return !slices.ContainsFunc(append(values, r.URL.Path), safepath.NamesAction)
}

// navigate relays a request for the page itself, and records it as follow would.
func (y *relay) navigate(ctx context.Context, r *browser.Request) *browser.Response {
	allowed := !classify.LeavesSite(y.start, r.URL) && y.maySend(r)
	if !y.beginDocument(r, allowed) {
		return nil
	}
	if r.URL.Scheme != y.start.Scheme { // as the site's proxy would
		secure := *r.URL
		secure.Scheme = y.start.Scheme
		return &browser.Response{Status: http.StatusPermanentRedirect, Header: http.Header{"Location": {secure.String()}}}
	}
	got, err := y.send(ctx, r)
	y.mu.Lock()
	defer y.mu.Unlock()
	d := &y.document
	switch {
	case ctx.Err() != nil:
	case err != nil:
		d.Err, d.Symptom = err, classify.Failure
	default:
		*d = Response{Endpoint: y.endpoint, Requested: y.start, URL: r.URL, requests: d.requests}
		y.fill(d, got)
		declareCharset(got)
		y.posted = r.Method != http.MethodGet
	}
	return got
}

// beginDocument reports whether a navigation may continue.
func (y *relay) beginDocument(r *browser.Request, allowed bool) bool {
	y.mu.Lock()
	defer y.mu.Unlock()
	d := &y.document
	d.requests++
	switch {
	case !allowed:
		d.Redirect, d.Symptom = r.URL, classify.Redirect
	case d.requests > maxDocuments:
		d.Symptom = classify.RedirectLoop
	default:
		return true
	}
	return false
}

func (y *relay) fill(r *Response, got *browser.Response) {
	y.variant.setStatus(r, got.Status)
	r.header, r.Body, r.Truncated = got.Header, got.Body[:min(len(got.Body), maxBody)], len(got.Body) > maxBody
	r.MediaType, _, _ = mime.ParseMediaType(got.Header.Get("Content-Type"))
}

// declareCharset makes the browser read an undeclared page as package markup does, and not guess.
func declareCharset(got *browser.Response) {
	if got.Header.Get("Content-Type") == MediaHTML && markup.Charset(got.Body, MediaHTML) == "utf-8" {
		got.Header.Set("Content-Type", MediaHTML+"; charset=utf-8")
	}
}

func (y *relay) cacheKey(u *url.URL) assetKey {
	return assetKey{endpoint: y.endpoint, url: u.String(), loggedIn: y.page.LoggedIn}
}

func (y *relay) ownFile(ctx context.Context, r *browser.Request) *browser.Response {
	if !y.maySend(r) {
		y.noteUndelivered(r)
		return nil
	}
	isStatic := r.Kind != browser.Data && r.Kind != browser.Frame
	if cached, found := y.variant.files.get(y.cacheKey(r.URL)); found && isStatic {
		y.inspect(r, cached)
		return cached
	}
	got, err := y.send(ctx, r)
	switch {
	case errors.Is(err, ErrNotRelayed), got.Status == http.StatusTooManyRequests:
		y.noteUndelivered(r)
		return nil
	case r.Kind == browser.Script && errors.Is(err, context.DeadlineExceeded):
		y.mu.Lock()
		y.lateScript = true
		y.mu.Unlock()
	case got.Status != http.StatusOK:
	case y.inspect(r, got) && isStatic:
		y.variant.files.put(y.cacheKey(r.URL), got)
	}
	return got
}

// inspect records what the browser would not report about a response, and whether it seems usable.
func (y *relay) inspect(r *browser.Request, got *browser.Response) bool {
	y.mu.Lock()
	defer y.mu.Unlock()
	isCode := r.Kind == browser.Script || r.Kind == browser.StyleSheet
	if isCode && isErrorPage(markup.Script, got.Body) {
		y.problems[r.URL.String()] = "returns HTML"
		return false
	}
	if isCode {
		y.code += crc32.ChecksumIEEE(got.Body)
	}
	key := NewFile(y.start, browser.Resource{URL: r.URL}).Key()
	if r.Kind == browser.Data && r.Method == http.MethodGet && y.data[key] == nil {
		call := Response{Requested: r.URL, URL: r.URL}
		y.fill(&call, got)
		y.data[key] = y.variant.Summarize(y.page, call)
	}
	return true
}

// fileOf is called after the visit. A broken file is requested again in the next one.
func (y *relay) fileOf(r browser.Resource) File {
	r.Problem = cmp.Or(y.problems[r.URL.String()], r.Problem)
	if r.Problem != "" {
		y.variant.files.remove(y.cacheKey(r.URL))
	}
	f := NewFile(y.start, r)
	if y.variant.explorer.local.inUse() {
		f.Problem = r.Problem
	}
	return f
}

// send passes a request to the relay's endpoint. It always returns a response.
func (y *relay) send(ctx context.Context, r *browser.Request) (*browser.Response, error) {
	v := y.variant
	if err := v.limiter.Wait(ctx); err != nil {
		return &browser.Response{}, ErrNotRelayed
	}
	y.completeHeader(r)
	req := v.newRequest(ctx, y.endpoint, r.URL, y.page, r.Header)
	req.Method = r.Method
	if len(r.Body) > 0 {
		req.Body, req.ContentLength = io.NopCloser(bytes.NewReader(r.Body)), int64(len(r.Body))
	}
	got, err := y.exchange(v.explorer.Transport, req)
	if r.Method != http.MethodGet {
		y.mu.Lock()
		y.loginStatus = got.Status
		y.mu.Unlock()
	}
	if got.Status == http.StatusTooManyRequests || got.Status == http.StatusServiceUnavailable {
		v.limiter.SetLimit(throttledRate)
		v.limiter.SetBurst(1)
	}
	return got, err
}

// exchange sends a request within the limits of the visit. It always returns a response.
func (y *relay) exchange(transport http.RoundTripper, req *http.Request) (*browser.Response, error) {
	y.slots <- struct{}{}
	defer func() { <-y.slots }()
	if y.count(1, 0) > maxPageBytes {
		return &browser.Response{}, ErrNotRelayed
	}
	ctx, cancel := context.WithTimeout(req.Context(), RequestTimeout)
	defer cancel()
	resp, err := transport.RoundTrip(req.WithContext(ctx))
	if err != nil {
		return &browser.Response{}, cmp.Or(ctx.Err(), err)
	}
	defer func() { _ = resp.Body.Close() }()
	// The transport has decoded gzip, and the browser does not decode what it gets from here.
	isEncoded := !slices.Contains([]string{"", "identity"}, resp.Header.Get("Content-Encoding"))
	isStream := strings.HasPrefix(resp.Header.Get("Content-Type"), "text/event-stream")
	if isEncoded || isStream || resp.ContentLength > maxFile {
		return &browser.Response{}, ErrNotRelayed
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxFile+1))
	y.count(0, len(body))
	switch {
	case err != nil:
		return &browser.Response{}, cmp.Or(ctx.Err(), err)
	case len(body) > maxFile:
		return &browser.Response{}, ErrNotRelayed
	}
	return &browser.Response{Status: resp.StatusCode, Header: resp.Header, Body: body}, nil
}

// count returns how many bytes the visit has received.
func (y *relay) count(requests, bytes int) int {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.requests += requests
	y.bytes += bytes
	return y.bytes
}
