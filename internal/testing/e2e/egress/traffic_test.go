package egress

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// Clients send http requests in absolute form, and https requests through CONNECT.
var schemes = []string{"http", "https"}

type request struct {
	method, scheme, upstream, path, body string
	want                                 string // the response body
}

func (r request) origin() string { return r.scheme + "://" + r.upstream + ".example" }
func (r request) url() string    { return r.origin() + r.path }

type response struct {
	status      int    // 0 if there was none, or the client does not report it
	proxyStatus string // the Proxy-Status header, if the client reports it
	body        string
	err         error
	unreachable bool // the gateway did not accept the connection
}

// requests returns each kind of request that a client can send through an upstream.
func requests(c client, upstream string, delay time.Duration) (all []request) {
	if git, ok := c.(gitClient); ok {
		return []request{{method: http.MethodGet, scheme: "https", upstream: upstream, path: "/git/" + upstream + ".git", want: git.commit + "\trefs/heads/main\n"}}
	}
	for _, scheme := range schemes {
		for _, r := range []request{{method: http.MethodGet}, {method: http.MethodPost, body: strings.Repeat("sent by "+c.name()+"\n", 4000)}} {
			r.scheme, r.upstream, r.path = scheme, upstream, "/echo?delay="+delay.String()
			r.want = describeRequest(upstream, r.method, scheme == "https", r.body, "")
			all = append(all, r)
		}
	}
	return all
}

// result is a completed request. Its err is also set for an unexpected status or body.
type result struct {
	response
	client     string
	request    request
	gateway    *gateway // meaningless for the browser, which selects its own
	begin, end time.Time
	truncated  bool // the client received status 200, and then reported an error itself
}

func (r result) String() string {
	return fmt.Sprintf("%s, %s %s through %s: status %d, Proxy-Status %q, error %v",
		r.client, r.request.method, r.request.url(), r.gateway.id, r.status, r.proxyStatus, r.err)
}

// exchange sends a request through the first gateway that accepts the connection.
func (p *pool) exchange(c client, req request, password string, gateways ...*gateway) result {
	ctx, cancel := context.WithTimeout(p.t.Context(), systest.Patience)
	defer cancel()
	r := result{client: c.name(), request: req, begin: time.Now()}
	for _, r.gateway = range gateways {
		if r.response = c.send(ctx, r.gateway.url(password), req); !r.unreachable {
			break
		}
	}
	r.truncated = r.status == http.StatusOK && r.err != nil && ctx.Err() == nil
	if r.err == nil && (r.status != http.StatusOK || r.body != req.want) {
		r.err = fmt.Errorf("got %d %q, want 200 %q", r.status, r.body, req.want)
	}
	r.end = time.Now()
	return r
}

// traffic sends requests continuously and records their results.
type traffic struct {
	clients []client
	stop    func() // waits for the requests in flight

	mu        sync.Mutex
	completed []result
}

// startTraffic starts a loop for each client and upstream. Half of them prefer each gateway.
// The sites delay their responses, so that requests are often in flight.
func (p *pool) startTraffic(clients []client, upstreams []string, interval time.Duration) *traffic {
	ctx, cancel := context.WithCancel(p.t.Context())
	var loops sync.WaitGroup
	tr := &traffic{clients: clients, stop: func() { cancel(); loops.Wait() }}
	p.t.Cleanup(tr.stop)
	for i, c := range clients {
		for j, upstream := range upstreams {
			loops.Go(func() {
				all := requests(c, upstream, 60*time.Millisecond)
				for n := 0; backoff.Sleep(ctx, interval) == nil; n++ {
					r := p.exchange(c, all[n%len(all)], clientPassword, p.gateways[(i+j)%2], p.gateways[(i+j+1)%2])
					tr.mu.Lock()
					tr.completed = append(tr.completed, r)
					tr.mu.Unlock()
				}
			})
		}
	}
	return tr
}

// results returns the completed requests that match.
func (tr *traffic) results(match func(result) bool) []result {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(tr.completed), func(r result) bool { return !match(r) })
}

func (tr *traffic) failures() []result {
	return tr.results(func(r result) bool { return r.err != nil })
}

// successes counts the matching requests that began after since and succeeded.
func (tr *traffic) successes(since time.Time, match func(result) bool) int {
	return len(tr.results(func(r result) bool { return r.err == nil && r.begin.After(since) && match(r) }))
}

// awaitForwarded waits until a gateway has forwarded n new requests.
func (p *pool) awaitForwarded(tr *traffic, g *gateway, n int) {
	p.t.Helper()
	since := time.Now()
	systest.UntilWithin(p.t, systest.Patience, "requests through "+g.id, func() bool {
		return tr.successes(since, func(r result) bool { return r.gateway == g && r.client != "Chromium" }) >= n
	})
}
