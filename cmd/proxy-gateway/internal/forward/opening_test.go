package forward_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/socket"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	granted     = "HTTP/1.1 200 OK\r\n\r\n"
	serverHello = "\x16\x03\x03\x00\x01\x02"
	appData     = "\x17\x03\x03\x00\x04POST"
)

func withLength(width int, text string) string {
	return string([]byte{byte(len(text) >> 16), byte(len(text) >> 8), byte(len(text))}[3-width:]) + text
}

// clientHello is a ClientHello with these extensions after a long one.
func clientHello(extensions string) string {
	padding := "\x00\x15" + withLength(2, strings.Repeat("\x00\x2a", 800))
	body := "\x03\x03" + strings.Repeat("r", 32) + withLength(1, "id") + withLength(2, "\x13\x01") + withLength(1, "\x00") + withLength(2, padding+extensions)
	return "\x16\x03\x01" + withLength(2, "\x01"+withLength(3, body))
}

// tunneler is an HTTP proxy that responds to CONNECT with head, and then calls do.
func tunneler(t testing.TB, head string, do func(net.Conn, *bufio.Reader)) *proxytest.Server {
	return proxytest.Start(t, proxytest.Options{Protocol: httpProxy, Talk: func(c net.Conn) {
		in := bufio.NewReader(c)
		if _, err := http.ReadRequest(in); err == nil {
			_, _ = io.WriteString(c, head)
			do(c, in)
		}
	}})
}

func discards(_ net.Conn, in *bufio.Reader) { _, _ = io.Copy(io.Discard, in) }

// replies reads n bytes and sends text.
func replies(n int, text string) func(net.Conn, *bufio.Reader) {
	return func(c net.Conn, in *bufio.Reader) {
		if _, err := in.Discard(n); err == nil {
			_, _ = io.WriteString(c, text)
		}
	}
}

// unhurried keeps the gateway's deadlines for a first reply out of a test.
func unhurried(o *forward.Options) { o.Dialer.HandshakeTimeout, o.Limits.Idle = 20*patience, time.Hour }

// handshake sends a ClientHello through a new tunnel, and returns the announced proxy and the reply.
func (g *gateway) handshake(request string) (proxyID, reply string) {
	g.t.Helper()
	conn := g.dial()
	defer func() { _ = conn.Close() }()
	in := bufio.NewReader(conn)
	proxyID = talk(g.t, conn, in, http.MethodConnect, request).header.Get(wire.ProxyIDHeader)
	_, _ = io.WriteString(conn, clientHello(""))
	got, _ := in.Peek(len(serverHello))
	return proxyID, string(got)
}

func (g *gateway) blamed() (ids []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, o := range g.outcomes {
		if o.Verdict > controlplanev1.Outcome_VERDICT_INCONCLUSIVE {
			ids = append(ids, o.ProxyID)
		}
	}
	return ids
}

// A real TLS client succeeds although its first proxy carries nothing, whichever protocols the
// client and the second proxy speak.
func TestClientHelloIsReplayed(t *testing.T) {
	t.Parallel()
	page := strings.Repeat("x", 1<<20)
	var posts atomic.Int64
	site := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		posts.Add(1)
		body, _ := io.ReadAll(r.Body)
		_, _ = w.Write(body)
	}))
	defer site.Close()
	config := &tls.Config{ServerName: "example.com", RootCAs: site.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs}
	sent := int64(0)
	for name, bad := range map[string]*proxytest.Server{
		"silent":             tunneler(t, granted, discards),
		"closes":             tunneler(t, granted, replies(0, "")),
		"closes after hello": tunneler(t, granted, replies(1, "")),
		"not TLS":            tunneler(t, granted, replies(1, "HTTP/1.1 400 Bad Request\r\n\r\n")),
		"web server":         tunneler(t, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi", discards),
	} {
		for i, protocol := range protocols {
			change := unhurried
			if name == "silent" {
				if i > 0 {
					continue
				}
				if testing.Short() { // CI repeats a test in full only if it skipped something
					t.Run(name, func(t *testing.T) { t.Skip("long test") })
					continue
				}
				change = func(*forward.Options) {}
			}
			good := proxytest.Start(t, proxytest.Options{Protocol: protocol, Hosts: map[string]string{"shop.example:443": site.Listener.Addr().String()}})
			g := start(t, func(o *forward.Options) { change(o); trust(good)(o) }, through(t, bad, good))
			var conn net.Conn
			if protocol == socksProxy {
				conn = g.openSOCKS()
			} else {
				conn, _ = g.open()
			}
			secure := tls.Client(conn, config)
			request := fmt.Sprintf("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", len(page), page)
			got := talk(t, secure, bufio.NewReader(secure), http.MethodPost, request)
			if sent++; got.body != page || posts.Load() != sent {
				t.Errorf("%s, %v: %d bytes, error %v, %d of %d POSTs delivered", name, protocol, len(got.body), got.err, posts.Load(), sent)
			}
			if seen := g.seen(); len(seen) != 1 || !strings.HasPrefix(seen[0], "TUNNEL") || len(g.blamed()) != 0 {
				t.Errorf("%s, %v: reported %v, blamed %v", name, protocol, seen, g.blamed())
			}
			_ = conn.Close()
		}
	}
}

// socksAddress starts a SOCKS5 listener on first use.
func (g *gateway) socksAddress() string {
	if g.socks != "" {
		return g.socks
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(g.t, err)
	l = socket.Listener(l)
	var served sync.WaitGroup
	served.Go(func() { _ = g.ServeSOCKS(l) })
	g.t.Cleanup(func() {
		_ = l.Close()
		served.Wait()
	})
	g.socks = l.Addr().String()
	return g.socks
}

// openSOCKS is open for a SOCKS5 client.
func (g *gateway) openSOCKS() net.Conn {
	conn, err := net.Dial("tcp", g.socksAddress())
	systest.Must(g.t, err)
	systest.Must(g.t, conn.SetDeadline(time.Now().Add(patience)))
	_, _ = io.WriteString(conn, "\x05\x01\x00"+socksShop)
	_, err = io.ReadFull(conn, make([]byte, 2+len(socksReply("\x00"))))
	systest.Must(g.t, err)
	return conn
}

func TestOnlyAClientHelloIsReplayed(t *testing.T) {
	hello := clientHello("")
	for name, c := range map[string]struct {
		parts    []string // the first is sent with the CONNECT
		replayed bool
	}{
		"with the CONNECT":     {[]string{hello}, true},
		"in pieces":            {[]string{hello[:1], hello[1:3], hello[3:700], hello[700:]}, true},
		"early_data":           {[]string{"", clientHello("\x00\x2a\x00\x00")}, false},
		"data in the same":     {[]string{"", hello + appData}, false},
		"data later":           {[]string{"", hello, appData}, false},
		"data in the record":   {[]string{"", "\x16\x03\x01" + withLength(2, hello[5:]+"POST")}, false},
		"malformed extensions": {[]string{"", clientHello("\x00\x01\x00\x09")}, false},
		"plain POST":           {[]string{"", postShop}, false},
		"binary":               {[]string{"", "\x16POST"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			all := strings.Join(c.parts, "")
			first := tunneler(t, granted, replies(len(all), ""))
			second := tunneler(t, granted, func(c net.Conn, in *bufio.Reader) { _, _ = io.CopyN(c, in, int64(len(all))) })
			g := start(t, unhurried, through(t, first, second))
			conn := g.dial()
			in := bufio.NewReader(conn)
			talk(t, conn, in, http.MethodConnect, connectShop+c.parts[0])
			sent := len(c.parts[0])
			for _, part := range c.parts[1:] {
				systest.Until(t, "the gateway to read", func() bool { return g.Stats.Up.Load() == int64(sent) })
				_, _ = io.WriteString(conn, part)
				sent += len(part)
			}
			got, _ := io.ReadAll(in)
			if c.replayed != (string(got) == all) || c.replayed != (second.Accepted() == 1) {
				t.Errorf("received %d bytes; the second proxy got %d connections", len(got), second.Accepted())
			}
			if seen := g.seen(); len(seen) == 0 || seen[0] != "TUNNEL RESET 0 false" {
				t.Errorf("reported %v", seen)
			}
		})
	}
}

func TestEmptyTunnelsEjectTheirProxy(t *testing.T) {
	var broken, deadTarget atomic.Bool
	var servers []*proxytest.Server
	for i := range 4 {
		servers = append(servers, tunneler(t, granted, func(c net.Conn, in *bufio.Reader) {
			if !deadTarget.Load() && (i > 0 || !broken.Load()) {
				replies(len(clientHello("")), serverHello)(c, in)
			}
		}))
	}
	r := through(t, servers...)
	r.turn = &atomic.Int64{}
	var clock atomic.Int64
	g := start(t, func(o *forward.Options) {
		unhurried(o)
		o.Ejection.Now = func() time.Time { return time.Unix(1e9+clock.Load(), 0) }
	}, r)
	run := func(want string) {
		t.Helper()
		for range 20 {
			if _, got := g.handshake(connectShop); got != want {
				t.Fatalf("received %q, want %q", got, want)
			}
		}
	}
	deadTarget.Store(true)
	run("")
	deadTarget.Store(false)
	if run(serverHello); len(g.blamed()) > 0 {
		t.Fatalf("a dead target blamed %v", g.blamed())
	}
	broken.Store(true)
	if run(serverHello); g.Ejected() != 1 || len(slices.Compact(g.blamed())) != 1 {
		t.Fatalf("%d ejected, blamed %v", g.Ejected(), g.blamed())
	}

	// A trial in an unused tunnel shows nothing.
	clock.Add(10)
	conn, _ := g.open()
	_ = conn.Close()
	systest.Until(t, "the tunnels to close", func() bool { return g.Stats.Tunnels.Load() == 0 })
	if g.Ejected() != 1 {
		t.Fatal("an unused tunnel restored the proxy")
	}
	broken.Store(false)
	clock.Add(10)
	if run(serverHello); g.Ejected() != 0 {
		t.Error("the recovered proxy did not return")
	}
}

func TestGreetingsAndUnusedTunnelsAreNoEvidence(t *testing.T) {
	t.Parallel()
	greeter := tunneler(t, granted, func(c net.Conn, in *bufio.Reader) {
		_, _ = io.WriteString(c, "220 ready\n")
		_, _ = io.Copy(c, in)
	})
	r := through(t, greeter, tunneler(t, granted, discards))
	r.turn = &atomic.Int64{}
	g := start(t, func(o *forward.Options) { o.Ejection.Failures = 1 }, r)
	for i := range 4 {
		conn, in := g.open()
		if i%2 == 0 {
			greeting, _ := in.ReadString('\n')
			_, _ = io.WriteString(conn, "QUIT\n")
			if echoed, err := in.ReadString('\n'); greeting+echoed != "220 ready\nQUIT\n" {
				t.Fatalf("received %q, %v", greeting+echoed, err)
			}
		}
		_ = conn.Close()
	}
	systest.Until(t, "the tunnels to close", func() bool { return g.Stats.Tunnels.Load() == 0 })
	if seen := fmt.Sprint(g.seen()); strings.Contains(seen, "false") || g.Stats.Retried.Load() > 0 {
		t.Errorf("reported %s", seen)
	}
}

func TestReplayHonorsStickiness(t *testing.T) {
	for mode, want := range map[controlplanev1.Stickiness_Mode]string{controlplanev1.Stickiness_MODE_STRICT: "", controlplanev1.Stickiness_MODE_FAILOVER: serverHello} {
		var tunnels atomic.Int64
		works := replies(len(clientHello("")), serverHello)
		first := tunneler(t, granted, func(c net.Conn, in *bufio.Reader) {
			if tunnels.Add(1) == 1 {
				works(c, in)
			}
		})
		r := through(t, first, tunneler(t, granted, works))
		r.Stickiness = &controlplanev1.Stickiness{Mode: mode}
		g := start(t, unhurried, r)
		g.handshake(connectShop)
		_, got := g.handshake(connectShop)
		if id, _ := g.handshake(connectShop); got != want || (id == r.proxies[0].id) != (want == "") {
			t.Errorf("%v: received %q, and then used %s", mode, got, id)
		}
	}
}

func FuzzParseHello(f *testing.F) {
	f.Add([]byte(clientHello("")))
	f.Add([]byte(clientHello("\x00\x2a\x00\x00")))
	f.Add([]byte("\x16\x03\x01\x00\x00"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if complete, _ := forward.ParseHello(data); !complete {
			return
		}
		if _, possible := forward.ParseHello(append(slices.Clone(data), 0)); possible {
			t.Error("data after a ClientHello may be replayed")
		}
		for n := range min(len(data), 64) {
			if complete, _ := forward.ParseHello(data[:n]); complete {
				t.Errorf("the first %d bytes are complete too", n)
			}
		}
	})
}

func TestStalledTargetDoesNotBlameAProvenProxy(t *testing.T) {
	systest.Long(t)
	var tunnels atomic.Int64
	works := replies(len(clientHello("")), serverHello)
	r := through(t, tunneler(t, granted, func(c net.Conn, in *bufio.Reader) {
		if tunnels.Add(1) == 1 {
			works(c, in)
		}
		discards(c, in)
	}), tunneler(t, granted, works))
	g := start(t, nil, &rule{Routing: r.Routing, proxies: r.proxies[:1]})
	g.handshake(connectShop)
	g.view.set(r)
	if _, got := g.handshake(connectShop); got != serverHello || len(g.blamed()) > 0 {
		t.Errorf("received %q, blamed %v", got, g.blamed())
	}
}

// Retries pass over a fast proxy on their way from a silent one to a slow one.
func TestSlowReplacementHidesNoProxy(t *testing.T) {
	systest.Long(t)
	works := replies(len(clientHello("")), serverHello)
	slow := proxytest.Start(t, proxytest.Options{Protocol: httpProxy, Talk: func(c net.Conn) {
		in := bufio.NewReader(c)
		if _, err := http.ReadRequest(in); err == nil {
			<-time.After(2500 * time.Millisecond)
			_, _ = io.WriteString(c, granted)
			works(c, in)
		}
	}})
	fast := tunneler(t, granted, works)
	r := through(t, slow, tunneler(t, granted, discards), fast)
	r.turn = &atomic.Int64{}
	g := start(t, nil, r)
	for i := 0; fast.Accepted() == 0 || !slices.Contains(g.blamed(), r.proxies[1].id); i++ {
		if i == 8 {
			t.Fatalf("the fast proxy got %d tunnels; reported %v, blamed %v", fast.Accepted(), g.seen(), g.blamed())
		}
		g.handshake(connectShop)
	}
}
