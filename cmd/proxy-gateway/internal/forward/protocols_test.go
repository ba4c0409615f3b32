package forward_test

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/accesslog"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/socket"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

const (
	socksLogin    = "\x05\x02\x00\x02" + "\x01\x02al\x06secret"
	socksLoggedIn = "\x05\x02\x01\x00"
	socksShop     = "\x05\x01\x00\x03\x0cshop.example\x01\xbb"
)

func socksReply(code string) string { return "\x05" + code + "\x00\x01\x00\x00\x00\x00\x00\x00" }

var socksCases = map[string]string{
	socksLogin + socksShop + getShop:                                     socksLoggedIn + socksReply("\x00") + ok,
	"\x05\x01\x02\x01\x0cal-session-1\x06secret" + socksShop + getShop:   socksLoggedIn + socksReply("\x00") + ok,
	socksLogin + strings.Replace(socksShop, "shop", "dead", 1) + getShop: socksLoggedIn + socksReply("\x04"),
	socksLogin + strings.Replace(socksShop, "shop", "a\r\nb", 1):         socksLoggedIn + socksReply("\x01"),
	socksLogin + strings.Replace(socksShop, "\x01\xbb", "\x00\x19", 1):   socksLoggedIn + socksReply("\x02"),
	socksLogin + strings.Replace(socksShop, "\x01\xbb", "\x00\x00", 1):   socksLoggedIn + socksReply("\x01"),
	socksLogin + "\x05\x01\x00\x01\x7f\x00\x00\x01\x00\x50":              socksLoggedIn + socksReply("\x02"),
	socksLogin + "\x05\x01\x00\x04" + string(net.IPv6loopback) + "\x00P": socksLoggedIn + socksReply("\x02"),
	socksLogin + "\x05\x01\x00\x03\x05[::1]\x00\x50":                     socksLoggedIn + socksReply("\x02"),
	socksLogin + "\x05\x01\x00\x03\x00\x00\x50":                          socksLoggedIn + socksReply("\x01"),
	socksLogin + "\x05\x03\x00\x01\x00\x00\x00\x00\x00\x00":              socksLoggedIn + socksReply("\x07"),
	socksLogin + "\x05\x01\x00\x09":                                      socksLoggedIn + socksReply("\x08"),
	socksLogin + socksShop[:len(socksShop)-1]:                            socksLoggedIn,
	"\x05\x01\x02\x01\x02al\x05wrong" + socksShop:                        "\x05\x02\x01\x01",
	"\x05\x01\x00" + socksShop:                                           "\x05\xff",
	getShop:                                                              "\x05\xff",
}

// startSOCKS serves SOCKS5 through a mock proxy. The function it returns sends a client's
// bytes, which must not be empty, and returns the gateway's with the access log entry.
func startSOCKS(t testing.TB, clients forward.Clients) func(*testing.T, string) (string, *accesslog.Entry) {
	entries := make(chan *accesslog.Entry, 1)
	p := startMocks(t, 1, func(o *forward.Options, _ *rule) {
		o.Clients, o.Sessions, o.Access = clients, true, func(e *accesslog.Entry) { entries <- e }
	})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l = socket.Listener(l)
	var served sync.WaitGroup
	served.Go(func() { _ = p.ServeSOCKS(l) })
	t.Cleanup(func() {
		_ = l.Close()
		served.Wait()
	})
	return func(t *testing.T, text string) (string, *accesslog.Entry) {
		conn, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		_ = conn.SetDeadline(time.Now().Add(patience))
		_, _ = io.WriteString(conn, text)
		_ = conn.(*net.TCPConn).CloseWrite()
		got, _ := io.ReadAll(conn)
		select {
		case e := <-entries:
			return string(got), e
		case <-time.After(patience):
			t.Fatalf("%q was not logged; %d panics", text, p.Stats.Panics.Load())
			return "", nil
		}
	}
}

func TestSOCKS(t *testing.T) {
	send := startSOCKS(t, passwords{"al": "secret"})
	for text, want := range socksCases {
		if got, e := send(t, text); got != want || e.Protocol != "socks5" || e.BytesDown != int64(len(want)) {
			t.Errorf("%q: got %q, want %q; logged %+v", text, got, want, e)
		}
	}
	if got, _ := startSOCKS(t, nil)(t, "\x05\x01\x00"+socksShop+getShop); got != "\x05\x00"+socksReply("\x00")+ok {
		t.Errorf("without authentication: %q", got)
	}
}

// Every connection finishes, and reaches a proxy only with the password and an allowed target.
func FuzzSOCKS(f *testing.F) {
	for text := range socksCases {
		f.Add(text)
	}
	send := startSOCKS(f, passwords{"al": "secret"})
	f.Fuzz(func(t *testing.T, text string) {
		if text == "" || len(text) > 2048 {
			return
		}
		got, e := send(t, text)
		if e.Attempts == 0 && !strings.HasPrefix(got, socksLoggedIn+socksReply("\x00")) {
			return
		}
		to, err := target.Parse(e.Target, 0)
		if err != nil || (*target.Policy)(nil).Check(to) != nil || e.Client != "al" || !strings.Contains(text, "\x06secret") {
			t.Fatalf("%q was forwarded: %+v", text, e)
		}
	})
}

func TestWebSocket(t *testing.T) {
	at := listen(t, func(c net.Conn) {
		in := bufio.NewReader(c)
		q, err := http.ReadRequest(in)
		if err != nil || q.URL.Path == "/decline" || q.Header.Get("Upgrade") != "websocket" || q.Header.Get("Connection") != "Upgrade" {
			_, _ = io.WriteString(c, "HTTP/1.1 426 No\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
			return
		}
		_, _ = io.WriteString(c, "HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: "+q.URL.Path[1:]+"\r\nSec-WebSocket-Accept: a\r\n\r\nhello ")
		_, _ = io.Copy(c, in)
	})
	upgrade := func(path string) string {
		return "GET http://shop.example/" + path + " HTTP/1.1\r\nHost: x\r\nConnection: keep-alive, Upgrade\r\nUpgrade: WebSocket\r\n\r\n"
	}
	for _, protocol := range protocols {
		s := proxytest.Start(t, proxytest.Options{Protocol: protocol, Hosts: map[string]string{"shop.example:80": at}})
		p := &mockPool{gateway: start(t, trust(s), through(t, s))}
		for path, want := range map[string]int{"decline": 426, "h2c": 502} {
			if got := p.do(upgrade(path)); got.status != want {
				t.Errorf("%v %s: %+v", protocol, path, got)
			}
		}
		got := p.do(upgrade("websocket") + "early ")
		if got.status != 101 || got.header.Get("Upgrade") != "websocket" || got.header.Get("Sec-WebSocket-Accept") != "a" {
			t.Fatalf("%v: %+v", protocol, got)
		}
		_, _ = io.WriteString(p.conn, "late")
		_ = p.conn.(*net.TCPConn).CloseWrite()
		if rest, err := io.ReadAll(p.in); string(rest) != "hello early late" {
			t.Errorf("%v: %q, %v", protocol, rest, err)
		}
	}
}

func TestImperfectResponses(t *testing.T) {
	const status, field, body = "HTTP/1.1 200 OK\r\n", "X-A: b c\r\n", "Content-Length: 2\r\n\r\nok"
	for text, accepted := range map[string]bool{
		status + "X-A : b c\r\n" + body:                                                       true,
		status + "X-A: b\r\n\t c\r\n" + body:                                                  true,
		status + "Cache Control: x\r\n y\r\nno colon\r\n" + field + body:                      true,
		status + "dodona-proxy-id: forged\r\n" + field + body:                                 true,
		status + field + "Content-Length\t: 2, 2\r\n\r\nok":                                   true,
		"\r\n" + status + field + body:                                                        true,
		strings.ReplaceAll(status+field+body, "\r", ""):                                       true,
		status + field + "Transfer-Encoding: chunked\r\n\r\n2  \r\nok\r\n0 \r\nT : 1\r\n\r\n": true,
		status + field + "Transfer-Encoding: chunked\n\n2\nok\n0\n\n":                         true,
		status + "Content-Length : 3\r\n" + body:                                              false,
		status + "Content-Length: 2, 3\r\n\r\nok":                                             false,
		status + "Transfer-Encoding : chunked\r\n" + body:                                     false,
		status + "Transfer-Encoding\v: chunked\r\n" + body:                                    false,
		status + "A b: c\rContent-Length: 3\r\n" + body:                                       false,
	} {
		s := scripted(t, text)
		got := (&mockPool{gateway: start(t, nil, through(t, s.Server))}).do(getShop)
		right := got.body == "ok" && got.err == nil && got.header.Get("X-A") == "b c" && got.header.Get("Cache Control") == ""
		if right != accepted || !accepted && got.status != 502 || got.header.Get(wire.ProxyIDHeader) != s.Proxy().GetProxyId() {
			t.Errorf("%q: %+v", text, got)
		}
	}
}
