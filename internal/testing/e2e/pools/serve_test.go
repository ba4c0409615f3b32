//go:build linux

package pools

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

func hello(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") }

// tinyproxy starts a proxy that requires a login, and returns its line for a list.
func (s *sandbox) tinyproxy() string {
	port := s.Port()
	s.Write(port+".conf", "Listen 127.0.0.1\nPort "+port+"\nLogLevel Error\nBasicAuth user hunter2\n")
	s.Background("tinyproxy"+port, "tinyproxy -d -c %s.conf", port)
	systest.Until(s, "tinyproxy", func() bool { status, _ := systest.Get("http://127.0.0.1:" + port); return status != 0 })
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
	s.Must(err)
	client := &http.Client{Transport: &http.Transport{Proxy: http.ProxyURL(u)}, Timeout: systest.Patience}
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
	systest.Until(c.s, fmt.Sprintf("%d proxies in rotation", n), func() bool {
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
func (s *sandbox) servePool(target, args string) (p *shell.Process, identity, listen, socks string) {
	p = s.Background("serve", "dona pool serve --listen 127.0.0.1:0 --allow-private --check-target %s %s", target, args)
	p.WaitForOutput("ready: http://")
	m := poolReady.FindStringSubmatch(p.Output())
	s.Export("DONA_HOST="+m[1], "DONA_IDENTITY="+m[2])
	return p, m[2], m[3], m[4]
}

func TestPoolServe(t *testing.T) {
	s := newSandbox(t, "tinyproxy", "curl")
	target, first := systest.Serve(s, hello), s.tinyproxy()
	s.Write("my list.txt", first+"127.0.0.1:99999:user:hunter2\n"+s.tinyproxy()+s.tinyproxy())
	denied := s.Background("denied", "dona pool serve 'my list.txt' --listen 127.0.0.1:0")
	denied.ExpectExit(1)
	denied.WaitForOutput("--allow-private")

	p, identity, listen, socks := s.servePool(target, "'my list.txt' --interval 1s --auth al:pw --socks-listen 127.0.0.1:0 --access-log -")
	p.WaitForOutput("3 accepted, 1 rejected")
	p.WaitForOutput("line 2: ")
	c := s.poolClient("http://al:pw@"+listen, target)
	c.expectRotation(3)
	for _, proxy := range []string{"http://al:pw@" + listen + " --proxytunnel", "socks5h://al:pw@" + socks} {
		if got := s.Sh("curl -fsS -x %s http://%s/", proxy, target); got != "hello" {
			t.Errorf("%s: %q", proxy, got)
		}
	}
	if s.poolClient("http://"+listen, target).get() != "" {
		t.Error("a client without a login was served")
	}
	s.poolClient("http://al-session-1:pw@"+listen, target).expectRotation(1)
	id := c.get()
	p.WaitForOutput(`"` + id + `"`) // in the access log

	s.Sh("for i in $(seq 20); do ! curl -sp -x http://al:pw@%s http://%s/ || exit 1; done", listen, s.Address()) // a dead target
	s.Sh("dona pool disable %s", id)
	if c.expectRotation(2)[id] {
		t.Error("the disabled proxy is in use")
	}
	s.Sh("dona pool enable %s", id)
	c.expectRotation(3)
	s.Write("next", first)
	s.Sh("mv next 'my list.txt'")
	p.WaitForOutput("is EXPIRED: no longer listed")
	c.expectRotation(1)

	p.SignalGroup(syscall.SIGINT)
	p.ExpectExit(0)
	if _, err := os.Stat(identity); err == nil {
		t.Error("the temporary directory remains")
	}
	if log := p.Output() + denied.Output(); strings.Contains(log, "hunter2") || strings.Contains(log, "proxy ejected") {
		t.Error("the output has a password, or a dead target ejected a proxy")
	}
}

func TestPoolServeProductionConfig(t *testing.T) {
	s := newSandbox(t, "tinyproxy")
	target, list, listen := systest.Serve(s, hello), s.tinyproxy()+s.tinyproxy(), s.Address()
	vendor := systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Key") == "key" {
			_, _ = io.WriteString(w, list)
		}
	})
	s.Sh("dona pool serve http://%s/ --header 'X-Key: key' --listen %s --auth al:pw --allow-private --check-target %s --ban-status 429 --print-config >setup.sh", vendor, listen, target)
	p := s.Background("setup", "env PROXY_POOL_SECRET_1=key CLIENT_PASSWORD=pw sh setup.sh")
	p.WaitForOutput("msg=listening")
	s.poolClient("http://al:pw@"+listen, target).expectRotation(2)
}

func TestGatewaysShareOneEndpoint(t *testing.T) {
	s := newSandbox(t, "tinyproxy")
	target := systest.Serve(s, hello)
	s.Write("pool.yaml", `cluster: {id: default}
upstreams:
  - {name: vendor, shared: true, protocol: http, source: {type: file, path: list, interval: 1s},
     allowAddresses: [loopback], check: {probeConfig: {allow: [loopback], basic_target: "`+target+`"}}}
routings: [{name: all, upstreams: [{name: vendor}], targetPolicy: {allowPrivate: true, allowPorts: [1024-65535]}}]`)
	s.StartHost("--dev --pool-lists-dir .")
	for _, command := range []string{"config publish pool.yaml", "availability"} {
		s.AwaitOutput("dona pool "+command+" 2>/dev/null", "vendor: the list cannot be opened")
	}
	gateways := map[string]string{s.Address(): s.Address(), s.Address(): s.Address()}
	for listen, admin := range gateways {
		s.Background(listen, "proxy-gateway -dev -control-plane %s -listen %s -admin-listen %s", s.Host, listen, admin).WaitForOutput("msg=listening")
		if status, body := systest.Get("http://" + admin + "/readyz"); status != 503 {
			t.Errorf("readiness without a proxy: %d %s", status, body)
		}
	}
	s.Write("list", s.tinyproxy())
	for listen, admin := range gateways {
		systest.Until(s, "readiness", func() bool { status, _ := systest.Get("http://" + admin + "/readyz"); return status == 200 })
		if s.poolClient("http://"+listen, target).get() == "" {
			t.Error("a ready gateway failed a request")
		}
	}
}

func TestPoolServeHeals(t *testing.T) {
	t.Parallel()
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
			bad := systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
				if !broken.Load() || r.Method == http.MethodConnect && !tc.onConnect {
					hello(w, r)
					return
				}
				if r.Method == http.MethodGet {
					attempts.Add(1)
				}
				tc.fault(w, r)
			})
			target := systest.Serve(s, hello)
			s.Write("list", bad+"\n"+systest.Serve(s, hello)+"\n"+systest.Serve(s, hello))
			p, _, listen, _ := s.servePool(target, "list --ban-status 429 --proxy-timeout 5s")
			c := s.poolClient("http://"+listen, target)
			c.expectRotation(3)

			broken.Store(true)
			failures, avoided, leftAfter := 0, 0, int32(0)
			// A proxy leaves the pool only if it fails at several sites.
			sites := []poolClient{c, s.poolClient("http://"+listen, "b.example"), s.poolClient("http://"+listen, "c.example")}
			for i := range 2000 {
				before := attempts.Load()
				if sites[i/4%len(sites)].get() == "" {
					failures++
				}
				if avoided++; attempts.Load() != before {
					avoided = 0
				} else if avoided == 8 && leftAfter == 0 {
					leftAfter = before
				}
			}
			t.Logf("%d of 2000 requests failed; the proxy left rotation after %d attempts and had %d in all", failures, leftAfter, attempts.Load())
			neverLeft := leftAfter == 0 && attempts.Load() > 0
			if failures > 10 || leftAfter > 5*int32(len(sites)) || neverLeft {
				t.Error("want at most 10 failures and 5 attempts for each site")
			}
			if name != "429" { // a ban does not change the proxy's state
				p.WaitForOutput("is SUSPECT")
			}
			broken.Store(false)
			c.expectRotation(3)
			if name != "429" {
				p.WaitForOutput("is AVAILABLE")
			}
			p.SignalGroup(syscall.SIGTERM)
			p.ExpectExit(0)
			s.ExpectNoProcesses()
		})
	}
}
