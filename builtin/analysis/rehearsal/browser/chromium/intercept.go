package chromium

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/chromedp/cdproto/fetch"
	"github.com/chromedp/cdproto/network"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
)

const (
	// After pollCount calls of one API path, further ones no longer keep the page from being idle.
	pollCount = 3
	// maxRepeats limits the requests for one path that are not for files.
	maxRepeats = 30
)

// kinds has the types of request that a page requires to show its content.
var kinds = map[network.ResourceType]browser.Kind{
	network.ResourceTypeDocument:   browser.Frame,
	network.ResourceTypeScript:     browser.Script,
	network.ResourceTypeStylesheet: browser.StyleSheet,
	network.ResourceTypeImage:      browser.Image,
	network.ResourceTypeFont:       browser.Font,
	network.ResourceTypeXHR:        browser.Data,
	network.ResourceTypeFetch:      browser.Data,
	network.ResourceTypeOther:      browser.Data, // includes the script of a worker
}

// intercept is called with the lock. A request that gets no reply waits until the tab moves on.
func (l *load) intercept(e *fetch.EventRequestPaused) {
	l.requests++
	r := l.requestOf(e)
	switch {
	case r == nil, isPrefetch(r.Header), l.requests > 2*maxRequests:
		return
	case r.Header.Get("Accept") == "text/event-stream":
		l.events.Streams = true
		return
	case r.Kind == browser.Data && r.URL.Path == "/favicon.ico", r.Kind == "":
		l.handling.Go(func() { l.fail(e.RequestID, network.ErrorReasonAborted) })
		return
	}
	path := r.URL.Host + r.URL.Path
	if r.Kind == browser.Data || r.Kind == browser.Document {
		l.repeats[path]++
	}
	isPoll := r.Kind == browser.Data && l.repeats[path] > pollCount
	allowed := l.requests <= maxRequests && l.repeats[path] <= maxRepeats
	if !isPoll {
		l.inFlight[r] = time.Now()
	}
	l.handling.Go(func() {
		var response *browser.Response
		if allowed {
			response = l.handler(l.ctx, r)
		}
		l.reply(e.RequestID, r, response)
		l.record(e.RequestID, r, response)
	})
}

// requestOf returns nil if the URL is invalid.
func (l *load) requestOf(e *fetch.EventRequestPaused) *browser.Request {
	target, err := url.Parse(e.Request.URL)
	if err != nil {
		return nil
	}
	r := &browser.Request{Kind: kinds[e.ResourceType], Method: e.Request.Method, URL: target, Header: http.Header{}, AfterSubmit: l.afterSubmit}
	if r.Kind == browser.Frame && string(e.FrameID) == string(l.target.TargetID) {
		r.Kind = browser.Document
	}
	for name, value := range e.Request.Headers {
		r.Header.Set(name, fmt.Sprint(value))
	}
	for _, part := range e.Request.PostDataEntries {
		r.Body = append(r.Body, part.Bytes...)
	}
	return r
}

// isPrefetch recognizes a request with which the browser or a router follows a link in advance.
func isPrefetch(header http.Header) bool {
	for name, values := range header {
		statesPurpose := strings.HasSuffix(name, "Purpose") && strings.Contains(values[0], "prefetch")
		if statesPurpose || strings.Contains(name, "Prefetch") {
			return true
		}
	}
	return false
}

// isEssential reports whether the failure of a request can make a script throw.
func isEssential(r *browser.Request) bool { return r.Kind == browser.Script || r.Kind == browser.Data }

func (l *load) reply(id fetch.RequestID, r *browser.Request, response *browser.Response) {
	switch {
	case response == nil && isEssential(r): // see failWithheld
	case response == nil:
		l.fail(id, network.ErrorReasonAborted) // a navigation then leaves the current page in place
	case response.Status == 0 && r.Kind == browser.Data: // it may be a long poll, which a visitor would not see fail
	case response.Status == 0:
		l.fail(id, network.ErrorReasonConnectionFailed)
	default:
		params := fetch.FulfillRequestParams{
			RequestID: id, ResponseCode: int64(response.Status), Body: response.Body,
			ResponsePhrase: cmp.Or(http.StatusText(response.Status), "Unknown"),
		}
		for name, values := range response.Header {
			for _, value := range values {
				params.ResponseHeaders = append(params.ResponseHeaders, &fetch.HeaderEntry{Name: name, Value: value})
			}
		}
		if send(l.ctx, l.target, fetch.FulfillRequest, params) != nil {
			l.fail(id, network.ErrorReasonAborted)
		}
	}
}

func (l *load) fail(id fetch.RequestID, reason network.ErrorReason) {
	_ = send(l.ctx, l.target, fetch.FailRequest, fetch.FailRequestParams{RequestID: id, ErrorReason: reason}) // the page may have canceled it
}

func (l *load) record(id fetch.RequestID, r *browser.Request, response *browser.Response) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		return
	}
	_, isActivity := l.inFlight[r]
	if isActivity {
		delete(l.inFlight, r)
		l.active = time.Now()
	}
	resource := browser.Resource{Kind: r.Kind, URL: r.URL}
	switch {
	case response == nil:
		l.events.Withheld = append(l.events.Withheld, resource)
		if isEssential(r) && isActivity {
			l.waiting = append(l.waiting, id)
		}
		return
	case r.Kind == browser.Document, response.Status/100 == 3:
		return
	case response.Status == 0:
		resource.Problem = "gives no response"
	case response.Status >= http.StatusBadRequest:
		resource.Problem = fmt.Sprintf("returns %d", response.Status)
	}
	resource.Status = response.Status
	l.events.Resources = append(l.events.Resources, resource)
}

// failWithheld fails the withheld scripts and API calls, and reports whether there were any. They
// wait until the page is otherwise idle, so that its own errors come first.
func (l *load) failWithheld() bool {
	l.mu.Lock()
	waiting := l.waiting
	if len(waiting) > 0 {
		l.waiting, l.provoked, l.active = nil, true, time.Now()
	}
	l.mu.Unlock()
	for _, id := range waiting {
		l.fail(id, network.ErrorReasonBlockedByClient)
	}
	return len(waiting) > 0
}
