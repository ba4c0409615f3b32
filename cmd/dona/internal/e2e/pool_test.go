//go:build linux

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
)

func (s *sandbox) httpServer(handler http.HandlerFunc) (address string) {
	server := httptest.NewServer(handler)
	s.Cleanup(func() { server.CloseClientConnections(); server.Close() })
	return server.Listener.Addr().String()
}

func hello(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") }

// tinyproxy starts a proxy that requires a login, and returns its line for a list.
func (s *sandbox) tinyproxy() string {
	port := s.freePort()
	s.write(port+".conf", "Listen 127.0.0.1\nPort "+port+"\nLogLevel Error\nBasicAuth user hunter2\n")
	s.start("tinyproxy"+port, "tinyproxy -d -c %s.conf", port)
	s.until("tinyproxy listens", func() bool { return s.command(": </dev/tcp/127.0.0.1/"+port).Run() == nil })
	return "127.0.0.1:" + port + ":user:hunter2\n"
}

// poolClient requests one target through a gateway.
type poolClient struct {
	s      *sandbox
	client *http.Client
	target string
}

func (s *sandbox) poolClient(gateway, target string) poolClient {
	u, err := url.Parse(gateway)
	s.must(err)
	client := &http.Client{Transport: &http.Transport{Proxy: http.ProxyURL(u)}, Timeout: hangTimeout}
	s.Cleanup(client.CloseIdleConnections)
	return poolClient{s, client, target}
}

// get returns the ID of the proxy used, or "" if the request failed.
func (c poolClient) get() string {
	resp, err := c.client.Get("http://" + c.target)
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	if body, _ := io.ReadAll(resp.Body); string(body) != "hello" {
		return ""
	}
	return resp.Header.Get("Dodona-Proxy-Id")
}

// expectRotation waits until a run of requests succeeds through exactly n proxies.
func (c poolClient) expectRotation(n int) (used map[string]bool) {
	c.s.Helper()
	c.s.until(fmt.Sprintf("%d proxies are in rotation", n), func() bool {
		used = map[string]bool{}
		for range 9 {
			used[c.get()] = true
		}
		return len(used) == n && !used[""]
	})
	return used
}

var poolReady = regexp.MustCompile(`(?s)--host (\S+) --identity (\S+).*ready: http://(\S+)(?: and socks5h://(\S+))?`)

// servePool starts dona pool serve and points later commands at its host.
func (s *sandbox) servePool(target, args string) (p *process, identity, listen, socks string) {
	p = s.start("serve", "dona pool serve --listen 127.0.0.1:0 --allow-private --check-target %s %s", target, args)
	p.expectOutput("ready: http://")
	m := poolReady.FindStringSubmatch(s.read(p.log))
	s.run.Env = append(s.run.Env, "DONA_HOST="+m[1], "DONA_IDENTITY="+m[2])
	return p, m[2], m[3], m[4]
}

func TestPoolServe(t *testing.T) {
	s := newSandbox(t, "tinyproxy", "curl")
	target, first := s.httpServer(hello), s.tinyproxy()
	s.write("my list.txt", first+"127.0.0.1:99999:user:hunter2\n"+s.tinyproxy()+s.tinyproxy())
	denied := s.start("denied", "dona pool serve 'my list.txt' --listen 127.0.0.1:0")
	denied.expectExit(1)
	denied.expectOutput("--allow-private")

	p, identity, listen, socks := s.servePool(target, "'my list.txt' --interval 1s --auth al:pw --sessions --socks-listen 127.0.0.1:0 --access-log -")
	p.expectOutput("3 accepted, 1 rejected")
	p.expectOutput("line 2: ")
	c := s.poolClient("http://al:pw@"+listen, target)
	c.expectRotation(3)
	for _, proxy := range []string{"http://al:pw@" + listen + " --proxytunnel", "socks5h://al:pw@" + socks} {
		if got := s.sh("curl -fsS -x %s http://%s/", proxy, target); got != "hello" {
			t.Errorf("%s: %q", proxy, got)
		}
	}
	if s.poolClient("http://"+listen, target).get() != "" {
		t.Error("a client without a login was served")
	}
	s.poolClient("http://al-session-1:pw@"+listen, target).expectRotation(1)
	id := c.get()
	p.expectOutput(`"` + id + `"`) // in the access log

	s.sh("for i in $(seq 20); do ! curl -sp -x http://al:pw@%s http://%s/ || exit 1; done", listen, s.freeAddress()) // a dead target
	s.sh("dona pool disable %s", id)
	if c.expectRotation(2)[id] {
		t.Error("the disabled proxy is in use")
	}
	s.sh("dona pool enable %s", id)
	c.expectRotation(3)
	s.write("next", first)
	s.sh("mv next 'my list.txt'")
	p.expectOutput("is EXPIRED: no longer listed")
	c.expectRotation(1)

	p.signal(syscall.SIGINT)
	p.expectExit(0)
	if _, err := os.Stat(identity); err == nil {
		t.Error("the temporary directory remains")
	}
	if log := s.read(p.log) + s.read(denied.log); strings.Contains(log, "hunter2") || strings.Contains(log, "proxy ejected") {
		t.Error("the output has a password, or a dead target ejected a proxy")
	}
}

func TestPoolServeProductionConfig(t *testing.T) {
	s := newSandbox(t, "tinyproxy")
	target, list, listen := s.httpServer(hello), s.tinyproxy()+s.tinyproxy(), s.freeAddress()
	vendor := s.httpServer(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Key") == "key" {
			_, _ = io.WriteString(w, list)
		}
	})
	s.sh("dona pool serve http://%s/ --header 'X-Key: key' --listen %s --auth al:pw --allow-private --check-target %s --ban-status 429 --print-config >setup.sh", vendor, listen, target)
	p := s.start("setup", "env PROXY_POOL_SECRET_1=key CLIENT_PASSWORD=pw sh setup.sh")
	p.expectOutput("msg=listening")
	s.poolClient("http://al:pw@"+listen, target).expectRotation(2)
}

func TestGatewaysShareOneEndpoint(t *testing.T) {
	s := newSandbox(t, "tinyproxy", "curl")
	target := s.httpServer(hello)
	s.write("pool.yaml", `cluster: {id: default}
upstreams:
  - {name: vendor, shared: true, protocol: http, source: {type: file, path: list, interval: 1s},
     allowAddresses: [loopback], check: {probeConfig: {allow: [loopback], basic_target: "`+target+`"}}}
routings: [{name: all, upstreams: [{name: vendor}], targetPolicy: {allowPrivate: true, allowPorts: [1024-65535]}}]`)
	s.startHost("--dev --pool-lists-dir .")
	for _, command := range []string{"config publish pool.yaml", "availability"} {
		s.until(command+" reports the missing list", func() bool {
			return s.command("dona pool "+command+" | grep 'vendor: the list cannot be opened'").Run() == nil
		})
	}
	gateways := map[string]string{s.freeAddress(): s.freeAddress(), s.freeAddress(): s.freeAddress()}
	for listen, admin := range gateways {
		s.start(listen, "proxy-gateway -dev -control-plane %s -listen %s -admin-listen %s", s.host, listen, admin).expectOutput("msg=listening")
		if got := s.sh("curl -s -w '%%{http_code}' %s/readyz", admin); !strings.HasSuffix(got, "503") {
			t.Errorf("readiness without a proxy: %s", got)
		}
	}
	s.write("list", s.tinyproxy())
	for listen, admin := range gateways {
		s.until("the gateway is ready", func() bool { return s.command("curl -fs "+admin+"/readyz").Run() == nil })
		if s.poolClient("http://"+listen, target).get() == "" {
			t.Error("a ready gateway failed a request")
		}
	}
}

// The subtests are CPU-bound, so they run beside each other but not beside other tests.
func TestPoolServeHeals(t *testing.T) {
	respond := func(status int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }
	}
	for name, tc := range map[string]struct {
		fault     http.HandlerFunc
		onConnect bool
	}{
		"drop": {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, false},
		"hang": {func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, true},
		"502":  {respond(502), true},
		"407":  {respond(407), true},
		"429":  {respond(429), false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t)
			var broken atomic.Bool
			var attempts atomic.Int32
			bad := s.httpServer(func(w http.ResponseWriter, r *http.Request) {
				if !broken.Load() || r.Method == http.MethodConnect && !tc.onConnect {
					hello(w, r)
					return
				}
				if r.Method == http.MethodGet {
					attempts.Add(1)
				}
				tc.fault(w, r)
			})
			target := s.httpServer(hello)
			s.write("list", bad+"\n"+s.httpServer(hello)+"\n"+s.httpServer(hello))
			p, _, listen, _ := s.servePool(target, "list --ban-status 429 --proxy-timeout 5s")
			c := s.poolClient("http://"+listen, target)
			c.expectRotation(3)

			broken.Store(true)
			failures, avoided, leftAfter := 0, 0, int32(0)
			for range 2000 {
				before := attempts.Load()
				if c.get() == "" {
					failures++
				}
				if avoided++; attempts.Load() != before {
					avoided = 0
				} else if avoided == 8 && leftAfter == 0 {
					leftAfter = before
				}
			}
			t.Logf("%d of 2000 requests failed; the proxy left rotation after %d attempts and had %d in all", failures, leftAfter, attempts.Load())
			if failures > 10 || leftAfter > 5 || leftAfter == 0 && attempts.Load() > 0 {
				t.Error("want at most 10 failures and 5 attempts")
			}
			if name != "429" { // a ban does not change the proxy's state
				p.expectOutput("is SUSPECT")
			}
			broken.Store(false)
			c.expectRotation(3)
			if name != "429" {
				p.expectOutput("is AVAILABLE")
			}
			p.signal(syscall.SIGTERM)
			p.expectExit(0)
			s.run.NoProcess(t)
		})
	}
}
