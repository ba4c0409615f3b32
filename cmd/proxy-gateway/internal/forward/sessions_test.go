package forward_test

import (
	"bufio"
	"encoding/base64"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func getAs(login string) string {
	return strings.TrimSuffix(getShop, "\r\n") + "Proxy-Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(login)) + "\r\n\r\n"
}

func TestConcurrentFirstRequestsShareAProxy(t *testing.T) {
	for _, mode := range []controlplanev1.Stickiness_Mode{controlplanev1.Stickiness_MODE_STRICT, controlplanev1.Stickiness_MODE_FAILOVER} {
		for _, works := range []bool{true, false} {
			gate := make(chan struct{})
			first := proxytest.Start(t, proxytest.Options{Protocol: httpProxy, Talk: func(c net.Conn) {
				if <-gate; works {
					new(mock).serve(c)
				}
			}})
			release := sync.OnceFunc(func() { close(gate) })
			t.Cleanup(release)
			p := startMocks(t, 3, func(o *forward.Options, r *rule) {
				o.Dialer.HandshakeTimeout = patience
				r.Stickiness, r.proxies = &controlplanev1.Stickiness{Mode: mode}, append(through(t, first).proxies, r.proxies...)
			})
			var conns []net.Conn
			for i := range 6 {
				conns = append(conns, p.dial())
				_, _ = io.WriteString(conns[i], connectShop)
			}
			systest.Until(t, "all handshakes to reach one proxy", func() bool { return first.Accepted() == 6 })
			release()
			want := first.Proxy().GetProxyId()
			if !works {
				want = p.mocks[0].id
			}
			for _, conn := range conns {
				if got := listenTo(t, bufio.NewReader(conn), http.MethodConnect, connectShop); got.status != 200 || got.header.Get(wire.ProxyIDHeader) != want {
					t.Errorf("%v, first proxy works %v: %+v, want %s", mode, works, got, want)
				}
			}
		}
	}
}

func TestSessionIDs(t *testing.T) {
	clients := passwords{"al": "x", "bo": "y", "cy-session-1": "z"}
	p := startMocks(t, 4, func(o *forward.Options, _ *rule) { o.Clients, o.Sessions = clients, true })
	for i, login := range []string{"al-session-1:x", "al-session-2:x", "bo-session-1:y"} {
		if got := p.repeat(3, getAs(login)); got[p.mocks[i].id] != 3 {
			t.Errorf("%s used %v", login, got)
		}
	}
	for _, login := range []string{"al:x", "cy-session-1:z"} {
		if got := p.repeat(4, getAs(login)); len(got) != 4 {
			t.Errorf("%s should rotate, but used %v", login, got)
		}
	}
	for _, login := range []string{"al-session-1:y", "al-session-:x", "-session-1:x", "al-session-" + strings.Repeat("1", 129) + ":x"} {
		if got := p.do(getAs(login)); got.status != 407 {
			t.Errorf("%s: %+v", login, got)
		}
	}
	session := getAs("al-session-1:x")
	p.do(strings.ReplaceAll(session, "shop.", "dead."))
	if got := p.repeat(1, session); got[p.mocks[0].id] != 1 {
		t.Errorf("a dead target moved the session to %v", got)
	}
	p.mocks[0].fault.Store(502)
	if got := p.repeat(5, session); len(got) != 1 || got[""] > 0 {
		t.Errorf("after its proxy failed, the session used %v", got)
	}
	if got := startMocks(t, 1, func(o *forward.Options, _ *rule) { o.Clients = clients }).do(session); got.status != 407 {
		t.Errorf("with sessions off: %+v", got)
	}
	open := startMocks(t, 2, func(o *forward.Options, _ *rule) { o.Sessions = true })
	if got := open.repeat(3, session); got[open.mocks[0].id] != 3 || len(open.repeat(2, getShop)) != 2 {
		t.Errorf("without clients, the session used %v", got)
	}
}

func TestStrictSessionLeavesAnEjectedProxy(t *testing.T) {
	p := startMocks(t, 2, func(o *forward.Options, r *rule) {
		o.Sessions, r.Stickiness = true, &controlplanev1.Stickiness{Mode: controlplanev1.Stickiness_MODE_STRICT}
	})
	session := getAs("al-session-1:")
	p.do(session)
	p.mocks[0].fault.Store(502)
	if got := p.repeat(3, session); got[""] != 3 {
		t.Errorf("the session changed its exit silently: %v", got)
	}
	p.do(getShop) // shows that the target works
	if got := p.do(session); !strings.Contains(got.body, "sticky proxy is unavailable") {
		t.Errorf("got %+v", got)
	}
	if got := p.repeat(3, session); got[p.mocks[1].id] != 3 {
		t.Errorf("then used %v", got)
	}
}
