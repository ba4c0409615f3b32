//go:build linux

package gateway

import (
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

var allExits = []int{1, 2, 3, 4, 5, 6, 7, 8}

// servedPool is dona pool serve with eight real exits. Exit n connects from 127.0.1.n, and is
// tinyproxy if n is odd and microsocks otherwise.
type servedPool struct {
	t      *testing.T
	system *systest.System
	way    string // a key of ways
	serve  *systest.Process
	admin  string
	proxy  url.URL // the gateway's listener for this way
	plain  url.URL // its HTTP listener, which accepts reports
	exits  map[int]*realExit
	sites  int
}

type realExit struct {
	address string
	process *systest.Process
}

// forEachWay runs a long test with a new pool for each client protocol.
func forEachWay(t *testing.T, test func(*testing.T, *servedPool), flags ...string) {
	systest.Long(t)
	for way := range ways {
		t.Run(way, func(t *testing.T) { test(t, servePool(t, way, flags...)) })
	}
}

func servePool(t *testing.T, way string, flags ...string) *servedPool {
	s := systest.New(t, systest.Programs(t))
	p := &servedPool{t: t, system: s, way: way, admin: s.Address(), exits: map[int]*realExit{}}
	var list strings.Builder
	for _, n := range allExits {
		p.exits[n] = &realExit{address: s.Address()}
		p.startExit(n, "secret")
		fmt.Fprintf(&list, "%s://user:secret@%s\n", []string{"socks5", "http"}[n%2], p.exits[n].address)
	}
	listen, socks := s.Address(), s.Address()
	p.plain = url.URL{Scheme: "http", Host: listen}
	p.proxy = p.plain
	if way == "SOCKS5" {
		p.proxy = url.URL{Scheme: "socks5h", Host: socks}
	}
	args := []string{
		"pool", "serve", s.Write("list.txt", list.String()), "--allow-private", "--check-target", systest.Serve(t, http.NotFound),
		"--listen", listen, "--socks-listen", socks, "--admin-listen", p.admin,
	}
	p.serve = s.Start("serve", []string{"TMPDIR=" + t.TempDir()}, s.Program("dona"), append(args, flags...)...)
	t.Cleanup(func() { p.serve.Stop(systest.Patience) })
	p.serve.WaitForOutput("ready: ")
	systest.Until(t, "all exits", func() bool { return p.metric("proxies") == len(allExits) })
	return p
}

func (p *servedPool) startExit(n int, password string) {
	exit, source := p.exits[n], fmt.Sprint("127.0.1.", n)
	_, port, _ := net.SplitHostPort(exit.address)
	program, args := "microsocks", []string{"-i", "127.0.0.1", "-p", port, "-b", source, "-u", "user", "-P", password}
	if n%2 == 1 {
		config := fmt.Sprintf("Listen 127.0.0.1\nPort %s\nBind %s\nBasicAuth user %s\nLogLevel Error\n", port, source, password)
		program, args = "tinyproxy", []string{"-d", "-c", p.system.Write(port+".conf", config)}
	}
	exit.process = p.system.Start(fmt.Sprint("exit", n, password), nil, systest.Tool(p.t, program), args...)
	systest.Eventually(p.t, func() error {
		conn, err := net.Dial("tcp", exit.address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

func (p *servedPool) metric(name string) int {
	n, _ := strconv.Atoi(systest.Metric(p.admin, "proxy_gateway_"+name))
	return n
}

// reply is what a client got. Its status is 0 if a tunnel or the connection failed.
type reply struct {
	status     int
	retryAfter string
	text       string // the body or the error
}

func (p *servedPool) send(method, address, session string, header http.Header) reply {
	proxy := p.proxy
	if strings.HasPrefix(address, "http:") {
		proxy = p.plain
	}
	if session != "" {
		proxy.User = url.UserPassword("me-session-"+session, "unused")
	}
	client := &http.Client{Timeout: systest.Patience, Transport: &http.Transport{
		DisableKeepAlives: true, Proxy: http.ProxyURL(&proxy),
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}},
	}}
	request, err := http.NewRequest(method, address, nil)
	systest.Must(p.t, err)
	if header != nil {
		request.Header = header
	}
	resp, err := client.Do(request)
	if err != nil {
		return reply{text: err.Error()}
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return reply{text: err.Error()}
	}
	return reply{resp.StatusCode, resp.Header.Get("Retry-After"), string(body)}
}

func (p *servedPool) get(address string) reply { return p.send(http.MethodGet, address, "", nil) }

// fetch is get for plain HTTP. Inside a tunnel, it reports refusals and retries, as the guide does.
func (p *servedPool) fetch(address string) (got reply) {
	if p.way == "HTTP" {
		return p.get(address)
	}
	for range len(allExits) + 1 {
		session, report := rand.Text(), url.Values{"url": {address}}
		got = p.send(http.MethodGet, address, session, nil)
		if got.status == http.StatusTooManyRequests {
			report.Set("status", "429")
			report.Set("retry_after", got.retryAfter)
		} else if got.status != http.StatusForbidden {
			break
		}
		if answer := p.send(http.MethodPost, "http://dodona.invalid/ban?"+report.Encode(), session, nil); answer.status != http.StatusOK {
			p.t.Fatalf("the report got %+v", answer)
		}
	}
	return got
}

// crawl fetches n new pages of a site, and returns the replies that are not 200.
func (p *servedPool) crawl(site *loggingSite, n int) (failed []reply) {
	for range n {
		if got := p.fetch(site.URL + "/" + rand.Text()); got.status != http.StatusOK {
			failed = append(failed, got)
		}
	}
	return failed
}

// expectExits crawls a site that refuses nothing, and checks the exits in its log.
func (p *servedPool) expectExits(site *loggingSite, want []int) {
	p.t.Helper()
	site.takeLog()
	failed := p.crawl(site, 3*len(allExits))
	if got := distinct(site.takeLog()[http.StatusOK]); len(failed) > 0 || !slices.Equal(got, want) {
		p.t.Errorf("%s saw exits %v, want %v; failures: %+v", site.URL, got, want, failed)
	}
}

func distinct(exits []int) []int { return slices.Compact(slices.Sorted(slices.Values(exits))) }

// connectionReset stands for a status in a site's log.
const connectionReset = -1

// siteRules say how a site responds. They are called under its lock.
type siteRules struct {
	status     func(exit int, r *http.Request) int // nil = 200
	retryAfter string                              // of a 429
	resets     []int                               // exits
}

// loggingSite has its own address, and logs the exit of each request. It uses TLS unless the
// pool's clients send plain HTTP.
type loggingSite struct {
	*httptest.Server

	mu    sync.Mutex
	rules siteRules
	log   map[int][]int // exits by status
}

func (p *servedPool) startSite(rules siteRules) *loggingSite {
	p.sites++
	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.2.%d:0", p.sites))
	systest.Must(p.t, err)
	s := &loggingSite{rules: rules, log: map[int][]int{}}
	s.Server = &httptest.Server{Listener: firewall{listener, s}, Config: &http.Server{Handler: s, ErrorLog: log.New(io.Discard, "", 0)}}
	if p.way == "HTTP" {
		s.Start()
	} else {
		s.StartTLS()
	}
	p.t.Cleanup(s.Close)
	return s
}

func exitOf(remote string) int { return int(netip.MustParseAddrPort(remote).Addr().As4()[3]) }

func (s *loggingSite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	exit, status := exitOf(r.RemoteAddr), http.StatusOK
	if slices.Contains(s.rules.resets, exit) { // a connection from before the rule
		s.log[connectionReset] = append(s.log[connectionReset], exit)
		panic(http.ErrAbortHandler)
	}
	if s.rules.status != nil {
		status = s.rules.status(exit, r)
	}
	s.log[status] = append(s.log[status], exit)
	if status == http.StatusTooManyRequests {
		w.Header().Set("Retry-After", s.rules.retryAfter)
	}
	w.WriteHeader(status)
	_, _ = io.WriteString(w, "from the site")
}

func (s *loggingSite) setRules(rules siteRules) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rules = rules
}

// takeLog returns the log since the last call.
func (s *loggingSite) takeLog() map[int][]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken := s.log
	s.log = map[int][]int{}
	return taken
}

// resets reports whether the site resets a new connection, and logs it if so.
func (s *loggingSite) resets(exit int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.rules.resets, exit) {
		return false
	}
	s.log[connectionReset] = append(s.log[connectionReset], exit)
	return true
}

type firewall struct {
	net.Listener
	site *loggingSite
}

func (f firewall) Accept() (net.Conn, error) {
	for {
		conn, err := f.Listener.Accept()
		if err != nil || !f.site.resets(exitOf(conn.RemoteAddr().String())) {
			return conn, err
		}
		reset(conn, nil)
		_ = conn.Close()
	}
}
