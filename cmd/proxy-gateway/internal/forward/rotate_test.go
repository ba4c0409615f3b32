package forward_test

import (
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/systest"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
)

func TestBadMajority(t *testing.T) {
	for text, mostLost := range map[string]int{getShop: 0, postShop: 12} {
		p := startMocks(t, 40, func(o *forward.Options, _ *rule) { unhurried(o) })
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
		p := startMocks(t, n, func(o *forward.Options, _ *rule) { unhurried(o) })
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

// An error that every proxy returns is the target's, and one that only a suspicious proxy
// returns is its own.
func TestErrorStatusOfAnUnprovenProxy(t *testing.T) {
	p := startMocks(t, 3, func(o *forward.Options, _ *rule) { unhurried(o) })
	p.do(getShop)
	p.mocks[1].fault.Store(502)
	p.do(getShop)
	for _, m := range p.mocks {
		m.fault.Store(404)
	}
	if got := p.repeat(12, getShop); got[""] != 12 || len(p.blamed()) != 1 {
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
		"URL check":        func(r *rule) { r.proxies, r.Denied, r.WaitTimeout = nil, 6, time.Hour },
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
	denied.Denied = 1
	p.view.set(denied)
	p.Changed()
	if got := <-response; got.status != 503 || !strings.Contains(got.body, "URL check") {
		t.Errorf("got %+v", got)
	}
}
