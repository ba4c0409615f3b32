package verdictsim

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"
)

var body = strings.Repeat("x", 2000)

// faultHeader tells a simulated client that the release's fault has affected a response.
const faultHeader = "Simulated-Fault"

// ownRequest is the client number of a rehearsal.
const ownRequest = -3

// exchangeOf returns a copy of a visitor's exchange, or a new one for a request of a rehearsal.
func (s *simulation) exchangeOf(req *http.Request) exchange {
	s.mu.Lock()
	defer s.mu.Unlock()
	variant := req.URL.Hostname()
	visitor, found := req.Context().Value(exchangeKey{}).(*exchange)
	if !found {
		s.rehearsed = append(s.rehearsed, req)
		return s.ownExchange(req.URL.Path)
	}
	x := *visitor
	if variant == canary {
		s.canaryRequests++
	}
	if visitor.reached != "" && visitor.reached != variant {
		s.copies[req.URL.RequestURI()]++
		if s.rehearse { // a random failure does not recur
			x.dice = s.ownRandom.Float64()
		}
	}
	visitor.reached = cmp.Or(visitor.reached, variant)
	return x
}

func (s *simulation) ownExchange(urlPath string) exchange {
	r, known := s.trace.pages[urlPath]
	linked := urlPath == s.release.links[stable] || urlPath == s.release.links[canary]
	switch {
	case linked:
		r = request{status: http.StatusOK, bytes: len(body), latency: 5 * time.Millisecond}
	case !known:
		r = request{status: http.StatusNotFound, bytes: 200, latency: 5 * time.Millisecond}
	}
	r.client, r.method, r.path = ownRequest, http.MethodGet, urlPath
	r.latency = time.Duration(float64(r.latency) * math.Exp(0.5*s.ownRandom.NormFloat64()))
	return exchange{
		request: r, location: "/elsewhere", minor: urlPath == s.trace.minorPath,
		dice: s.ownRandom.Float64(), elapsed: time.Since(s.started), incident: s.incident,
	}
}

// responseOf applies the release to an exchange.
func (s *simulation) responseOf(x exchange, onCanary bool) exchange {
	x.canary = onCanary
	if s.release.respond != nil {
		s.release.respond(&x)
	}
	return x
}

// harms reports whether the canary's response differs from a working one of stable, other than by
// a modest change of size or speed. The caller holds s.mu.
func (s *simulation) harms(x exchange) bool {
	x.canaryAge = time.Since(s.firstCanary)
	got := s.responseOf(x, true)
	if x.path == s.release.links[canary] { // stable's page would have linked to its own file
		x.path = s.release.links[stable]
	}
	want := s.responseOf(x, false)
	degraded := got.html != want.html || 4*got.bytes < min(want.bytes, len(body)) || got.latency > 5*want.latency
	return want.status < http.StatusBadRequest && (got.status != want.status || degraded)
}

// RoundTrip is the application.
func (s *simulation) RoundTrip(req *http.Request) (*http.Response, error) {
	x, variant := s.exchangeOf(req), req.URL.Hostname()
	if variant == canary {
		s.mu.Lock()
		s.firstCanary = cmp.Or(s.firstCanary, time.Now())
		x.canaryAge = time.Since(s.firstCanary)
		s.mu.Unlock()
	}
	if req.Body != nil {
		_, err := io.Copy(io.Discard, req.Body)
		if err := cmp.Or(err, req.Body.Close()); err != nil {
			return nil, err
		}
	}
	x.variant, x.region = variant, regionByPort[req.URL.Port()]
	x = s.responseOf(x, variant != stable) // later versions behave as the canary does
	select {
	case <-time.After(x.latency):
	case <-req.Context().Done():
		return nil, req.Context().Err()
	}
	resp := &http.Response{StatusCode: x.status, Header: http.Header{}, Body: http.NoBody, Request: req}
	if x.status/100 == 3 && x.status != http.StatusNotModified {
		location := x.location
		if !s.release.follows { // it may be any path of a log
			location = (&url.URL{Path: location}).String()
		}
		resp.Header.Set("Location", location)
	}
	hasBody := req.Method != http.MethodHead && x.status != http.StatusNotModified
	if n := min(x.bytes, len(body)); n > 0 && hasBody {
		content := cmp.Or(x.json, body[:n])
		if x.html {
			content = "<" + content[1:]
		}
		if link := s.release.links[variant]; path.Ext(link) == ".js" && x.isPage() {
			content = fmt.Sprintf("<script src=%q></script>%s", link, content)
		}
		resp.Body, resp.ContentLength = io.NopCloser(strings.NewReader(content)), int64(len(content))
	}
	// A proxy remembers only pages with a media type.
	if x.html || s.rehearse && x.isPage() {
		resp.Header.Set("Content-Type", "text/html")
	}
	if x.json != "" {
		resp.Header.Set("Content-Type", "application/json")
	}
	if x.faulty {
		resp.Header.Set(faultHeader, "1")
	}
	if x.stream {
		events, w := io.Pipe()
		context.AfterFunc(req.Context(), func() { w.CloseWithError(req.Context().Err()) })
		resp.Body, resp.ContentLength = events, -1
		resp.Header.Set("Content-Type", "text/event-stream")
	}
	return resp, nil
}
