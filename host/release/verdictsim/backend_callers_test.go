package verdictsim

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

const (
	userHeader  = "X-User"
	grpcMessage = "\x00\x00\x00\x00\x02\x08\x01"
	jsonMessage = `{"id":1}`
)

var grpcCodes = map[int]string{http.StatusOK: "0", http.StatusNotFound: "5", http.StatusForbidden: "7", http.StatusInternalServerError: "13"}

func unitOfRequest(req *http.Request) dona.Request {
	return dona.Request{Unit: req.Header.Get(userHeader)}
}

// proxiedCaller sends calls through the real proxies.
type proxiedCaller struct {
	*backend
	proxies []*dona.Ingress
	cookies sync.Map // by client
}

type attemptKey struct{}

type sentAttempt struct {
	call    *backendCall
	attempt backendAttempt
}

func (p *proxiedCaller) call(c *backendCall) backendReply {
	// A proxy learns of a deadline only from grpc-timeout, and from the cancellation.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if c.patience > 0 {
		defer time.AfterFunc(c.patience, cancel).Stop()
	}
	began := time.Now()
	var first sync.Once
	var reply backendReply
	send := func(a backendAttempt) {
		status := p.send(ctx, c, a)
		if ctx.Err() != nil {
			status = c.statusWithoutResponse()
		}
		first.Do(func() { reply = backendReply{status: status, latency: time.Since(began)} })
		cancel()
	}
	if len(c.attempts) > 1 {
		defer time.AfterFunc(p.hedgeAfter, func() { send(c.attempts[1]) }).Stop()
	}
	send(c.attempts[0])
	return reply
}

// send returns an attempt's status.
func (p *proxiedCaller) send(ctx context.Context, c *backendCall, a backendAttempt) int {
	req := p.newRequest(c, a).WithContext(context.WithValue(ctx, attemptKey{}, sentAttempt{c, a}))
	response := &httptest.ResponseRecorder{}
	p.proxies[c.record%len(p.proxies)].Forward(response, req, &dona.IngressResult{})
	header := response.Header()
	if cookie, _, set := strings.Cut(header.Get("Set-Cookie"), ";"); set && p.affinity == keptCookies {
		p.cookies.Store(c.client, cookie)
	}
	if p.protocol == overHTTP {
		return response.Code
	}
	for status, code := range grpcCodes {
		if header.Get("Grpc-Status") == code {
			return status
		}
	}
	return http.StatusBadGateway
}

func (p *proxiedCaller) newRequest(c *backendCall, a backendAttempt) *http.Request {
	address := netip.AddrFrom4([4]byte{127, 1, byte(c.client >> 8), byte(c.client)})
	req := &http.Request{
		Method: c.route.method, URL: &url.URL{Path: strings.Replace(c.route.path, "ID", strconv.Itoa(c.record), 1)}, Host: "example.org",
		ProtoMajor: 1, ProtoMinor: 1, RemoteAddr: netip.AddrPortFrom(address, 1).String(), Header: http.Header{}, Body: http.NoBody,
	}
	if cookie, found := p.cookies.Load(c.client); found {
		req.Header.Set("Cookie", cookie.(string))
	}
	if p.affinity == unitHeader {
		req.Header.Set(userHeader, fmt.Sprint("user-", c.client))
	}
	switch {
	case p.protocol == overGRPC:
		remaining := p.deadline - (a.at - c.attempts[0].at)
		req.Method, req.URL.Path = http.MethodPost, "/shop.Orders/"+c.route.grpcMethod
		req.ProtoMajor, req.ProtoMinor = 2, 0
		req.Body, req.ContentLength = io.NopCloser(strings.NewReader(grpcMessage)), -1
		req.Header.Set("Content-Type", "application/grpc")
		req.Header.Set("Grpc-Timeout", fmt.Sprint(remaining.Milliseconds(), "m"))
	case req.Method != http.MethodGet:
		req.Body, req.ContentLength = io.NopCloser(strings.NewReader(jsonMessage)), int64(len(jsonMessage))
		req.Header.Set("Content-Type", "application/json")
	}
	return req
}

// RoundTrip is the application behind the proxies.
func (b *backend) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Body != nil {
		_, err := io.Copy(io.Discard, req.Body)
		if err := cmp.Or(err, req.Body.Close()); err != nil {
			return nil, err
		}
	}
	reply := backendReply{status: http.StatusOK, latency: b.median} // to a request of Dodona's own
	if sent, found := req.Context().Value(attemptKey{}).(sentAttempt); found {
		reply = b.respond(sent.call, sent.attempt, req.URL.Hostname() == canary)
	}
	select {
	case <-time.After(reply.latency):
	case <-req.Context().Done():
		return nil, req.Context().Err()
	}
	resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/grpc"}}, Body: http.NoBody, Request: req}
	switch {
	case b.protocol == overHTTP:
		resp.StatusCode = reply.status
		resp.Header.Set("Content-Type", "application/json")
		resp.Body, resp.ContentLength = io.NopCloser(strings.NewReader(jsonMessage)), int64(len(jsonMessage))
	case reply.status == http.StatusOK:
		resp.Body, resp.ContentLength = io.NopCloser(strings.NewReader(grpcMessage)), -1
		resp.Trailer = http.Header{"Grpc-Status": {grpcCodes[reply.status]}}
	default:
		resp.Header.Set("Grpc-Status", grpcCodes[reply.status])
	}
	return resp, nil
}

// xdsCaller follows the weights, and reports each second how many calls ended with OK and how many
// did not, as gRPC's xDS client does.
type xdsCaller struct {
	*backend
	host *host

	mu     sync.Mutex
	random *rand.Rand
	share  uint32 // the canary's, in basis points
	ended  map[loadCounter]uint32
}

type loadCounter struct {
	variant string
	success bool
}

func newXDSCaller(b *backend, h *host) *xdsCaller {
	x := &xdsCaller{backend: b, host: h, random: rand.New(rand.NewPCG(b.seed, 9)), ended: map[loadCounter]uint32{}}
	ctx := h.t.Context()
	var running sync.WaitGroup
	h.t.Cleanup(running.Wait)
	running.Go(func() {
		changed := h.store.Watch(ctx, h.plane.Source().Prefix(web))
		time.Sleep(time.Second / 3) // so that no report coincides with the controller's tick
		ticks := time.Tick(time.Second)
		for err := x.loadWeights(ctx); ctx.Err() == nil; {
			if err != nil {
				h.t.Error(err)
				return
			}
			select {
			case <-changed:
				err = x.loadWeights(ctx)
			case <-ticks:
				err = x.report(ctx)
			case <-ctx.Done():
			}
		}
	})
	return x
}

func (x *xdsCaller) loadWeights(ctx context.Context) error {
	return x.host.store.View(ctx, func(tx store.ReadTx) error {
		snapshot, err := x.host.plane.Build(tx, web, nil)
		if err != nil {
			return err
		}
		x.mu.Lock()
		defer x.mu.Unlock()
		x.share = 0
		for _, w := range snapshot.Config.Weights {
			if w.Variant == canary {
				x.share = cmp.Or(w.BasisPoints, 100*w.Weight)
			}
		}
		return nil
	})
}

func (x *xdsCaller) report(ctx context.Context) error {
	batch := &donav1.StatsBatch{}
	x.mu.Lock()
	for _, counter := range []loadCounter{{stable, true}, {stable, false}, {canary, true}, {canary, false}} {
		if n := x.ended[counter]; n > 0 {
			batch.Calls = append(batch.Calls, &donav1.CallOutcome{
				Service: web, Variant: counter.variant, Success: counter.success, Count: n, UnixMs: time.Now().Add(-time.Second).UnixMilli(), LoadReport: true,
			})
		}
	}
	clear(x.ended)
	x.mu.Unlock()
	if len(batch.Calls) == 0 {
		return nil
	}
	_, _, err := x.host.reports.Take(ctx, service.Reporter{}, batch)
	return err
}

func (x *xdsCaller) call(c *backendCall) backendReply {
	x.mu.Lock()
	reply := x.direct(c, func() bool { return x.random.Uint32N(comparison.FullShare) < x.share })
	x.mu.Unlock()
	time.Sleep(reply.latency)
	counter := loadCounter{stable, reply.status == http.StatusOK}
	if reply.canary {
		counter.variant = canary
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.ended[counter]++
	return reply
}
