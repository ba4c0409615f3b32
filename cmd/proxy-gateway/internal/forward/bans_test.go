package forward_test

import (
	"bufio"
	"net"
	"os/exec"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

func banAs(login, query string) string {
	return strings.Replace(getAs(login), "GET http://shop.example/", "POST http://dodona.invalid/ban?"+query, 1)
}

func withLogins(o *forward.Options, _ *rule) {
	o.Clients, o.Sessions = passwords{"al": "x", "bo": "y"}, true
}

func TestReportedBanAffectsOneClientAndRouting(t *testing.T) {
	p := startMocks(t, 3, withLogins)
	other := &rule{Routing: worker.Routing{Name: "other", OnUnavailable: fail}, proxies: p.rule.proxies}
	other.match = func(q *worker.Request) bool { return q.Target.Name == "other.example" }
	p.view.set(other, p.rule)
	id := p.mocks[0].id
	if got := p.do(banAs("al:x", "url=http://shop.example/cart&proxy="+id)); got.status != 200 || strings.Contains(got.proxyStatus, "error") {
		t.Fatalf("got %+v", got)
	}
	if got := p.repeat(6, getAs("al:x")); got[id] > 0 || len(got) != 2 {
		t.Errorf("the reporting client used %v", got)
	}
	for _, text := range []string{getAs("bo:y"), strings.ReplaceAll(getAs("al:x"), "shop.", "other.")} {
		if got := p.repeat(6, text); got[id] == 0 {
			t.Errorf("%q used %v", text, got)
		}
	}
	for _, m := range p.mocks {
		p.do(banAs("al:x", "url=http://shop.example&proxy="+m.id))
	}
	if got := p.do(getAs("al:x")); got.status != 200 || p.Ejected() != 0 || len(p.blamed()) > 0 {
		t.Errorf("with every proxy reported: %+v, blamed %v", got, p.blamed())
	}
}

func TestInvalidBanReports(t *testing.T) {
	p := startMocks(t, 2, withLogins)
	valid := "url=https://shop.example&proxy=" + p.mocks[0].id
	for text, want := range map[string]int{
		banAs("al:wrong", valid):                                407,
		strings.Replace(banAs("al:x", valid), "POST", "GET", 1): 400,
		banAs("al:x", "proxy="+p.mocks[0].id):                   400,
		banAs("al:x", "url=shop.example&proxy="+p.mocks[0].id):  400,
		banAs("al:x", "url=https://shop.example"):               400,
		banAs("al:x", valid+"%0d%0a"):                           404,
	} {
		if got := p.do(text); got.status != want {
			t.Errorf("%q: %+v, want %d", text, got, want)
		}
	}
	if got := p.repeat(2, getAs("al:x")); len(got) != 2 {
		t.Errorf("an invalid report took effect: %v", got)
	}
	accepted := 0
	for ; accepted < 1000 && p.do(banAs("al:x", valid)).status == 200; accepted++ {
	}
	if accepted < 20 || accepted == 1000 || p.do(banAs("bo:y", valid)).status != 200 {
		t.Errorf("%d reports were accepted, or another client was limited too", accepted)
	}
}

func TestCurlReportsItsSessionsProxy(t *testing.T) {
	curl := systest.Tool(t, "curl")
	p := startMocks(t, 3, func(o *forward.Options, r *rule) {
		withLogins(o, r)
		r.Stickiness, r.turn = &controlplanev1.Stickiness{Mode: controlplanev1.Stickiness_MODE_STRICT}, nil
	})
	connect := strings.Replace(getAs("al-session-1:x"), "GET http://shop.example/", "CONNECT shop.example:443", 1)
	for _, m := range p.mocks {
		if got := p.repeat(2, connect); got[m.id] != 2 {
			t.Fatalf("the session used %v, want %s", got, m.id)
		}
		out, err := exec.Command(curl, "-fsS", "--noproxy", "", "-x", "http://al-session-1:x@"+p.address, "-X", "POST", "http://dodona.invalid/ban?url=https://shop.example").CombinedOutput()
		if err != nil || !strings.Contains(string(out), m.id) {
			t.Fatalf("%v: %s", err, out)
		}
	}
}

// After a replay, the client knows only the ID of the proxy that failed.
func TestBanFollowsAReplay(t *testing.T) {
	works := replies(len(clientHello("")), serverHello)
	r := through(t, tunneler(t, granted, func(net.Conn, *bufio.Reader) {}), tunneler(t, granted, works), tunneler(t, granted, works))
	p := &mockPool{gateway: start(t, unhurried, r)}
	announced, _ := p.handshake(connectShop)
	if got := p.do(banAs(":", "url=https://shop.example&proxy="+announced)); got.header.Get(wire.ProxyIDHeader) != r.proxies[1].id {
		t.Errorf("got %+v", got)
	}
	if id, _ := p.handshake(connectShop); id != r.proxies[2].id {
		t.Errorf("the next tunnel used %s", id)
	}
}
