//go:build linux

package gateway

import (
	"bufio"
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

var realTime = flag.Duration("realtime", 0, "run TestMostlyBadList at 20 requests a second with a 5 s client timeout, and measure for this long")

const granted = "HTTP/1.1 200 Connection established\r\n\r\n"

// A misbehavior responds to one request in place of a working proxy. The connection closes afterwards.
type misbehavior func(c net.Conn, q *http.Request)

func sends(text string) misbehavior {
	return func(c net.Conn, _ *http.Request) { _, _ = io.WriteString(c, text) }
}

func responds(code int) misbehavior {
	return sends(fmt.Sprintf("HTTP/1.1 %d No\r\nContent-Length: 2\r\n\r\nno", code))
}

// hang waits for the peer to give up. Unless the test runs in real time, it skips that wait.
func hang(c net.Conn, _ *http.Request) {
	if *realTime > 0 {
		_, _ = io.Copy(io.Discard, c)
	}
}

func reset(c net.Conn, _ *http.Request) { _ = c.(*net.TCPConn).SetLinger(0) }
func read(c net.Conn, _ *http.Request)  { _, _ = c.Read(make([]byte, 16<<10)) }

// stall outlasts any timeout of the client.
func stall(c net.Conn, q *http.Request) {
	_ = c.SetReadDeadline(time.Now().Add(8 * time.Second))
	hang(c, q)
}

func then(steps ...misbehavior) misbehavior {
	return func(c net.Conn, q *http.Request) {
		for _, step := range steps {
			step(c, q)
		}
	}
}

var (
	webPage = sends("HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\nwelcome")
	garbage = sends("\x00\xff\x13\x37 garbage\r\n\r\n")
)

// badKinds are the ways in which a proxy can be bad. A nil misbehavior works.
var badKinds = []struct {
	name          string
	tunnel, plain misbehavior
	after         int64 // requests that succeed first
}{
	{name: "refused"},
	{name: "drops SYNs"},
	{name: "never accepts"},
	{name: "hangs", tunnel: hang, plain: hang},
	{name: "slow", tunnel: then(stall, responds(504)), plain: then(stall, responds(504))},
	{name: "resets", tunnel: reset, plain: reset},
	{name: "closes", tunnel: then(), plain: then()},
	{name: "407", tunnel: responds(407), plain: responds(407)},
	{name: "403", tunnel: responds(403), plain: responds(403)},
	{name: "503", tunnel: responds(503), plain: responds(503)},
	{name: "garbage", tunnel: garbage, plain: garbage},
	{name: "half a head", tunnel: then(sends("HTTP/1.1 200"), hang), plain: then(sends("HTTP/1.1 200"), hang)},
	{name: "200, silence", tunnel: then(sends(granted), hang), plain: hang},
	{name: "200, close", tunnel: sends(granted), plain: then()},
	{name: "200, reset after the hello", tunnel: then(sends(granted), read, reset), plain: reset},
	{name: "200, garbage", tunnel: then(sends(granted), read, garbage), plain: garbage},
	{name: "web server", tunnel: then(webPage, read, responds(400)), plain: webPage},
	{name: "empty web server", tunnel: then(sends(granted), read, responds(400)), plain: sends("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")},
	{name: "plain 502", plain: responds(502)},
	{name: "plain 400", plain: responds(400)},
	{name: "plain hangs", plain: hang},
	{name: "plain truncated", plain: sends("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhe")},
	{name: "works, then hangs", tunnel: hang, plain: hang, after: 3},
	{name: "works, then silence", tunnel: then(sends(granted), hang), plain: responds(502), after: 3},
}

// listedProxy is an HTTP proxy that reaches only the given targets.
type listedProxy struct {
	address              string
	kind                 int  // in badKinds; -1 = working
	passesChecks         bool // it misbehaves only for real targets
	contacted, recovered atomic.Bool
	failed, served       atomic.Int64
}

func (p *listedProxy) serve(c net.Conn, targets []string) {
	defer func() { _ = c.Close() }()
	p.contacted.Store(true)
	in := bufio.NewReader(c)
	if first, err := in.Peek(1); err != nil || first[0] < 'A' { // protocol detection
		return
	}
	q, err := http.ReadRequest(in)
	if err != nil {
		return
	}
	known := slices.Contains(targets, q.Host)
	if p.kind >= 0 && !p.recovered.Load() && (known || !p.passesChecks) {
		kind := badKinds[p.kind]
		bad := kind.plain
		if q.Method == http.MethodConnect {
			bad = kind.tunnel
		}
		if bad != nil && p.served.Load() >= kind.after {
			if known {
				p.failed.Add(1)
			}
			bad(c, q)
			return
		}
	}
	if !known {
		responds(502)(c, q)
		return
	}
	out, err := net.Dial("tcp", q.Host)
	if err != nil {
		responds(502)(c, q)
		return
	}
	defer func() { _ = out.Close() }()
	p.served.Add(1)
	if q.Close = true; q.Method == http.MethodConnect {
		sends(granted)(c, q)
	} else if q.Write(out) != nil {
		return
	}
	go func() {
		_, _ = io.Copy(out, in)
		_ = out.Close()
	}()
	_, _ = io.Copy(c, out)
}

// deadSocket returns an address that refuses connections or, if full, ignores them.
func deadSocket(t *testing.T, full bool) string {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	systest.Must(t, err)
	t.Cleanup(func() { _ = syscall.Close(fd) })
	systest.Must(t, syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	name, err := syscall.Getsockname(fd)
	systest.Must(t, err)
	address := fmt.Sprint("127.0.0.1:", name.(*syscall.SockaddrInet4).Port)
	if full {
		systest.Must(t, syscall.Listen(fd, 0))
		filler, err := net.Dial("tcp", address)
		systest.Must(t, err)
		t.Cleanup(func() { _ = filler.Close() })
	}
	return address
}

// startList starts 900 bad proxies, sorted by kind, and then 100 working ones. It also returns
// how many of them are certain to pass the host's checks. If a kind has the name only, all bad
// ones are of that kind.
func startList(t *testing.T, only string, targets ...string) (list []*listedProxy, admitted int) {
	random := rand.New(rand.NewPCG(35, 1))
	for range 900 {
		list = append(list, &listedProxy{kind: random.IntN(len(badKinds)), passesChecks: random.IntN(3) > 0})
	}
	for i, kind := range badKinds {
		for _, p := range list {
			if kind.name == only {
				p.kind = i
			}
		}
	}
	slices.SortStableFunc(list, func(a, b *listedProxy) int { return a.kind - b.kind })
	for range 100 {
		list = append(list, &listedProxy{kind: -1, passesChecks: true})
	}
	for _, p := range list {
		if p.kind == 0 || p.kind == 1 {
			p.address = deadSocket(t, p.kind == 1)
			continue
		}
		l, err := net.Listen("tcp", "127.0.0.1:0")
		systest.Must(t, err)
		t.Cleanup(func() { _ = l.Close() })
		if p.address = l.Addr().String(); p.kind == 2 {
			continue
		}
		if p.passesChecks {
			admitted++
		}
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				go p.serve(c, targets)
			}
		}()
	}
	return list, admitted
}

// tally counts requests and failures by URL scheme.
type tally struct {
	mu           sync.Mutex
	sent, failed map[string]int
	took         []time.Duration
	errors       []string
}

// sendRequests sends n requests, alternating between the URLs: 20 a second in real time, or else 4
// at a time.
func sendRequests(client *http.Client, timeout time.Duration, n int, urls ...string) *tally {
	result := &tally{sent: map[string]int{}, failed: map[string]int{}}
	var work sync.WaitGroup
	slots, tick := make(chan struct{}, n), time.NewTicker(time.Second/20)
	defer tick.Stop()
	if *realTime == 0 {
		slots = make(chan struct{}, 4)
	}
	for i := range n {
		if slots <- struct{}{}; *realTime > 0 {
			<-tick.C
		}
		work.Go(func() {
			defer func() { <-slots }()
			began, address := time.Now(), urls[i%len(urls)]
			err := getHello(client, timeout, address)
			scheme, _, _ := strings.Cut(address, ":")
			result.mu.Lock()
			defer result.mu.Unlock()
			result.took = append(result.took, time.Since(began))
			if result.sent[scheme]++; err != nil {
				result.failed[scheme]++
				result.errors = append(result.errors, err.Error())
			}
		})
	}
	work.Wait()
	slices.Sort(result.took)
	return result
}

func getHello(client *http.Client, timeout time.Duration, address string) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(q)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if body, err := io.ReadAll(resp.Body); err != nil || string(body) != "hello" {
		return fmt.Errorf("%s: status %d, body %q, error %w", address, resp.StatusCode, body, err)
	}
	return nil
}

func (r *tally) String() string {
	at := func(percent int) time.Duration { return r.took[len(r.took)*percent/100].Round(time.Millisecond) }
	return fmt.Sprintf("sent %v, failed %v, p50 %v, p90 %v, p99 %v", r.sent, r.failed, at(50), at(90), at(99))
}

// TestMostlyBadList runs dona pool serve on 1,000 proxies of which 900 are bad. By default it
// counts requests instead of seconds, so that a busy machine cannot fail it: 600 stand for the
// first 30 s, and a closed connection for a timeout.
func TestMostlyBadList(t *testing.T) {
	systest.Long(t)
	for _, order := range []string{"sorted", "shuffled", "403"} {
		t.Run(order, func(t *testing.T) {
			t.Parallel()
			hello := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") })
			secure, plain, dead := httptest.NewTLSServer(hello), systest.Serve(t, hello), deadSocket(t, false)
			t.Cleanup(secure.Close)
			list, admitted := startList(t, order, secure.Listener.Addr().String(), plain, dead)
			if order != "sorted" {
				rand.New(rand.NewPCG(35, 2)).Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
			}
			var lines strings.Builder
			for _, p := range list {
				lines.WriteString(p.address + "\n")
			}
			s := systest.New(t, systest.Programs(t))
			listen, admin := s.Address(), s.Address()
			args := []string{"pool", "serve", s.Write("list.txt", lines.String()), "--allow-private", "--listen", listen, "--admin-listen", admin}
			if *realTime == 0 {
				args = append(args, "--proxy-timeout", "2m", "--check-interval", "5m")
			}
			serve := s.Start("serve", []string{"TMPDIR=" + t.TempDir()}, s.Program("dona"), args...)
			t.Cleanup(func() { serve.Stop(systest.Patience) })
			metric := func(name string) int {
				n, _ := strconv.Atoi(systest.Metric(admin, "proxy_gateway_"+name))
				return n
			}
			client := &http.Client{Transport: &http.Transport{
				Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: listen}), DisableKeepAlives: true,
				TLSClientConfig: &tls.Config{
					RootCAs:            secure.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs,
					ClientSessionCache: tls.NewLRUClientSessionCache(1), CurvePreferences: []tls.CurveID{tls.X25519}, // cheap handshakes
				},
			}}
			urls := []string{secure.URL, "http://" + plain}
			if order == "403" { // without tunnels, it looks like a site's refusal
				urls = urls[1:]
			}

			timeout, n := 5*time.Second, int(20*realTime.Seconds())
			var warmUp sync.WaitGroup
			warm := func() { t.Log("first 600:", sendRequests(client, timeout, 600, urls...)) }
			if *realTime > 0 {
				warmUp.Go(warm)
				<-time.After(30 * time.Second)
			} else {
				timeout, n = systest.Patience, 1200
				systest.Until(t, "the first checks", func() bool {
					return metric("proxies") >= admitted && !slices.ContainsFunc(list, func(p *listedProxy) bool { return p.kind > 2 && !p.contacted.Load() })
				})
				warm()
			}
			got := sendRequests(client, timeout, n, urls...)
			warmUp.Wait()
			working := 0
			for _, p := range list {
				if p.kind < 0 && p.served.Load() > 0 {
					working++
				}
			}
			t.Logf("then: %v; %d proxies admitted, %d ejected, %d working ones used; errors %q", got, metric("proxies"), metric("ejected_proxies"), working, got.errors[:min(len(got.errors), 5)])
			for scheme, sent := range got.sent {
				if 100*got.failed[scheme] > sent {
					t.Errorf("%d of %d %s requests failed", got.failed[scheme], sent, scheme)
				}
			}

			// Proxies that failed requests recover, and return once their ejection has expired.
			waiting := map[*listedProxy]int64{}
			for _, p := range list {
				if p.recovered.Store(true); p.passesChecks && p.failed.Load() > 0 {
					waiting[p] = p.served.Load()
				}
			}
			began, failed := time.Now(), len(waiting)
			// Some have a long backoff, which only the real-time run waits for.
			for round := 0; len(waiting) > failed*3/4 || *realTime > 0 && metric("ejected_proxies") > 0; round++ {
				if round == 1000 {
					t.Fatalf("%d of %d recovered proxies have not returned", len(waiting), failed)
				}
				pace := time.After(time.Second / 2)
				sendRequests(client, timeout, 10, urls...)
				maps.DeleteFunc(waiting, func(p *listedProxy, served int64) bool { return p.served.Load() > served })
				<-pace
			}
			t.Logf("%d of %d recovered proxies were used again within %v; %d are still ejected", failed-len(waiting), failed, time.Since(began).Round(time.Second), metric("ejected_proxies"))

			if *realTime > 0 { // a starved machine can time out a dial, which does count against a proxy
				before := metric("ejections_total")
				if sendRequests(client, timeout, 200, "https://"+dead, "http://"+dead); metric("ejections_total") != before {
					t.Errorf("a dead target caused %d ejections", metric("ejections_total")-before)
				}
			}
			if panics := regexp.MustCompile(`panic|DATA RACE`).FindString(serve.Output()); panics != "" {
				t.Error("the output contains", panics)
			}
		})
	}
}
