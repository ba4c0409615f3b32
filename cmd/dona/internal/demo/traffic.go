package demo

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/cookiejar"
	"strings"
	"sync"
	"time"
)

const (
	// Each worker starts a visit every visitInterval, or less often on a slow machine.
	workers        = 4
	visitInterval  = 120 * time.Millisecond
	requestTimeout = 30 * time.Second
)

// traffic simulates the website's visitors, and counts the responses that they get from the proxy.
type traffic struct {
	url       string
	transport http.Transport

	mu     sync.Mutex
	counts totals
}

// totals are the visitors' counts so far.
type totals struct {
	visitors, requests int
	failed             int // requests, other than lostSaves
	firstFailure       string
	lostSaves          int // 404 responses to the form of the version that lacks its route
	variants           map[string]tally
}

// tally counts the responses of one variant.
type tally struct {
	requests  int
	lastVisit time.Time // when the newest visit that reached it began
}

func newTraffic(url string) *traffic {
	return &traffic{url: url, transport: http.Transport{MaxIdleConnsPerHost: workers}, counts: totals{variants: map[string]tally{}}}
}

// run sends visitors until ctx is done, and lets the last ones finish.
func (t *traffic) run(ctx context.Context) {
	var wg sync.WaitGroup
	for range workers {
		wg.Go(func() {
			tick := time.NewTicker(visitInterval)
			defer tick.Stop()
			for ctx.Err() == nil {
				t.visit(context.WithoutCancel(ctx))
				<-tick.C
			}
		})
	}
	wg.Wait()
	t.transport.CloseIdleConnections()
}

// visit is one new visitor, who loads the page and its script, and submits the form.
func (t *traffic) visit(ctx context.Context) {
	began := time.Now()
	jar, _ := cookiejar.New(nil) // never fails
	t.mu.Lock()
	t.counts.visitors++
	t.mu.Unlock()
	for _, path := range []string{"/", scriptPath, savePath} {
		t.count(began, path, t.send(ctx, jar, path))
	}
}

// outcome is the result of one request.
type outcome struct {
	variant string
	status  int
	err     error
}

// send requests a path with the headers by which the proxy recognizes a browser's page loads.
func (t *traffic) send(ctx context.Context, jar http.CookieJar, path string) outcome {
	method, form := http.MethodGet, ""
	header := http.Header{"Sec-Fetch-Mode": {"navigate"}, "Sec-Fetch-Dest": {"document"}}
	switch path {
	case scriptPath:
		header = http.Header{"Sec-Fetch-Mode": {"no-cors"}, "Sec-Fetch-Dest": {"script"}}
	case savePath:
		method, form = http.MethodPost, "item=Green+tea"
		header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	request, err := http.NewRequestWithContext(ctx, method, t.url+path, strings.NewReader(form))
	if err != nil {
		return outcome{err: err}
	}
	header.Set("User-Agent", "Mozilla/5.0 (dona demo)")
	request.Header = header
	client := http.Client{Transport: &t.transport, Jar: jar, Timeout: requestTimeout}
	response, err := client.Do(request)
	if err != nil {
		return outcome{err: err}
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	return outcome{response.Header.Get(variantHeader), response.StatusCode, err}
}

func (t *traffic) count(visit time.Time, path string, o outcome) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := &t.counts
	c.requests++
	v := c.variants[o.variant]
	v.requests++
	if visit.After(v.lastVisit) {
		v.lastVisit = visit
	}
	c.variants[o.variant] = v
	switch {
	case o.err != nil:
		c.fail(o.err.Error())
	case o.variant == brokenSave && path == savePath && o.status == http.StatusNotFound:
		c.lostSaves++
	case o.status != http.StatusOK:
		c.fail(fmt.Sprintf("%s returned %d (variant %q)", path, o.status, o.variant))
	}
}

func (c *totals) fail(why string) {
	if c.failed == 0 {
		c.firstFailure = why
	}
	c.failed++
}

func (t *traffic) totals() totals {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := t.counts
	out.variants = maps.Clone(out.variants)
	return out
}
