package forward_test

import (
	"bufio"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestBadMajority(t *testing.T) {
	for text, mostLost := range map[string]int{getShop: 0, postShop: 12} {
		p := startMocks(t, 40, nil)
		for _, m := range p.mocks[:30] {
			m.fault.Store(503)
		}
		p.repeat(100, text)
		before := p.Stats.Retried.Load()
		got := p.repeat(400, text)
		if retries := p.Stats.Retried.Load() - before; got[""] > mostLost || retries > 400/5 {
			t.Errorf("%.4s: %d of 400 requests failed, with %d retries", text, got[""], retries)
		}
		if text == getShop && (p.Ejected() != 30 || len(got) != 10) {
			t.Errorf("%d ejected, responses %v", p.Ejected(), got)
		}
	}
}

func TestHealthyPoolSpreadsItsLoad(t *testing.T) {
	for _, n := range []int{3, 200} {
		p := startMocks(t, n, nil)
		p.do(getShop)
		p.mocks[1].fault.Store(502) // one failure must not narrow the rotation
		p.do(getShop)
		p.mocks[1].fault.Store(0)
		got := p.repeat(2*n, getShop)
		for _, m := range p.mocks {
			if got[m.id] != 2 {
				t.Fatalf("%d proxies: responses %v", n, got)
			}
		}
	}
}

// A site that pauses one exit should not see the previous exit again before the others.
func TestPauseKeepsTheRotationInOrder(t *testing.T) {
	for banned := range 4 {
		p := startMocks(t, 4, nil)
		p.mocks[banned].fault.Store(429)
		working := slices.Delete(slices.Clone(p.mocks), banned, banned+1)
		for i := range 9 {
			if got, want := p.do(getShop).header.Get(wire.ProxyIDHeader), working[i%3].id; got != want {
				t.Errorf("proxy %d is banned: request %d used %s, want %s", banned, i, got, want)
				break
			}
		}
	}
}

func TestLastAttemptAfterBansUsesAProvenProxy(t *testing.T) {
	for _, retries := range []int{1, 2} {
		p := startMocks(t, 20, func(o *forward.Options, _ *rule) { o.Limits.Retries = retries })
		for _, m := range p.mocks[1:] {
			m.fault.Store(403)
		}
		if got := p.repeat(30, getShop); got[p.mocks[0].id] != 30 {
			t.Errorf("%d retries: responses %v", retries, got)
		}
	}
}

// An error that every proxy returns is the target's, and one that only a suspicious proxy
// returns is its own.
func TestErrorStatusOfAnUnprovenProxy(t *testing.T) {
	p := startMocks(t, 3, nil)
	p.do(getShop)
	p.mocks[1].fault.Store(502)
	p.do(getShop)
	for _, m := range p.mocks {
		m.fault.Store(404)
	}
	if got := p.repeat(12, getShop); got[""] != 12 || len(p.blamed()) != 0 {
		t.Fatalf("responses %v, blamed %v", got, p.blamed())
	}
	p.mocks[0].fault.Store(0)
	p.mocks[2].fault.Store(0)
	if got := p.repeat(12, getShop); got[""] > 0 || p.Ejected() != 1 {
		t.Errorf("responses %v, %d ejected", got, p.Ejected())
	}
}

func TestReuseCanBeTurnedOff(t *testing.T) {
	for noReuse, want := range map[bool]int64{false: 5, true: 0} {
		p := startMocks(t, 1, func(_ *forward.Options, r *rule) { r.proxies[0].noReuse = noReuse })
		if got := p.repeat(6, getShop); got[""] > 0 || p.Stats.Reused.Load() != want {
			t.Errorf("noReuse %v: responses %v, %d on reused connections", noReuse, got, p.Stats.Reused.Load())
		}
	}
}

func TestUnavailableNamesItsCause(t *testing.T) {
	for cause, change := range map[string]func(*rule){
		"URL check":        func(r *rule) { r.proxies, r.AllDenied, r.WaitTimeout = nil, true, time.Hour },
		"no healthy proxy": func(r *rule) { r.proxies = nil },
		"at capacity":      func(r *rule) { r.proxies[0].capacity = 0 },
	} {
		got := startMocks(t, 1, func(_ *forward.Options, r *rule) {
			r.OnUnavailable, r.WaitTimeout = wait, time.Millisecond
			change(r)
		}).do(getShop)
		if got.status != 503 || !strings.Contains(got.body, cause) || strings.Contains(got.proxyStatus, "connection_limit_reached") != (cause == "at capacity") {
			t.Errorf("%s: %+v", cause, got)
		}
	}

	// A request that is already waiting learns it from the next snapshot.
	p := startMocks(t, 0, func(_ *forward.Options, r *rule) { r.OnUnavailable, r.WaitTimeout = wait, time.Hour })
	response := make(chan reply)
	go func() { response <- p.do(getShop) }()
	systest.Until(t, "the request to wait", func() bool { return p.Queued() == 1 })
	denied := &rule{Routing: p.rule.Routing}
	denied.AllDenied = true
	p.view.set(denied)
	p.Changed()
	if got := <-response; got.status != 503 || !strings.Contains(got.body, "URL check") {
		t.Errorf("got %+v", got)
	}
}

func TestHurriedProxyGetsItsTimeIfNoOtherIsFree(t *testing.T) {
	systest.Long(t)
	var conns atomic.Int64
	flaky := proxytest.Start(t, proxytest.Options{Protocol: httpProxy, Talk: func(c net.Conn) {
		switch conns.Add(1) {
		case 1: // fails, which makes it distrusted
		case 2:
			_, _ = io.Copy(io.Discard, c)
		default:
			replies(1, granted)(c, bufio.NewReader(c))
			_, _ = io.Copy(io.Discard, c)
		}
	}})
	r := through(t, flaky, tunneler(t, granted, replies(len(clientHello("")), serverHello)))
	p := &mockPool{gateway: start(t, nil, r)}
	p.handshake(connectShop)
	p.view.set(&rule{Routing: r.Routing, proxies: []*proxy{r.proxies[0], {id: r.proxies[1].id, version: 1}}})
	if got := p.do(connectShop); got.status != 200 {
		t.Errorf("got %+v", got)
	}
}
