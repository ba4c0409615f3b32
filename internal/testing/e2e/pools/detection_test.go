//go:build linux

package pools

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

var realProxies = []struct{ scheme, command, config string }{
	{"http", "squid -N -n detectPORT -f PORT.conf", `http_port 127.0.0.1:PORT
http_access allow all
cache deny all
access_log none
cache_log /dev/null
pid_filename none
coredump_dir none
visible_hostname test
dns_nameservers 127.0.0.1
pinger_enable off
max_filedescriptors 1024
shutdown_lifetime 0 seconds
`},
	{"http", "tinyproxy -d -c PORT.conf", "Listen 127.0.0.1\nPort PORT\nLogLevel Error\n"},
	{"socks5", "microsocks -i 127.0.0.1 -p PORT", ""},
	{"socks4", "danted -f PORT.conf -p PORT.pid", `logoutput: stderr
internal: 127.0.0.1 port = PORT
external: 127.0.0.1
clientmethod: none
socksmethod: none
client pass { from: 127.0.0.0/8 to: 127.0.0.0/8 }
socks pass { from: 127.0.0.0/8 to: 127.0.0.0/8 proxyprotocol: socks_v4 }
`},
}

// startRealProxy runs one of realProxies and returns its address.
func (s *sandbox) startRealProxy(command, config string) string {
	port := s.Port()
	address := "127.0.0.1:" + port
	s.Write(port+".conf", strings.ReplaceAll(config, "PORT", port))
	p := s.Background("proxy"+port, "%s", strings.ReplaceAll(command, "PORT", port))
	s.Cleanup(func() { p.Stop(systest.Patience) }) // Squid removes its shared memory
	systest.Until(s, command, func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
	return address
}

func TestPoolServeDetectsRealProxies(t *testing.T) {
	s := newSandbox(t, "squid", "tinyproxy", "microsocks", "danted", "curl")
	var list string
	var want []string
	for _, proxy := range realProxies {
		address := s.startRealProxy(proxy.command, proxy.config)
		list, want = list+address+" => success\n", append(want, proxy.scheme+"://"+address)
	}
	var posts sync.Map
	target := systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if _, twice := posts.LoadOrStore(r.Method+r.URL.Path, true); twice && r.Method == http.MethodPost {
			t.Errorf("POST %s was delivered twice", r.URL.Path)
		}
		if strings.HasPrefix(r.URL.Path, "/drop") {
			panic(http.ErrAbortHandler)
		}
		hello(w, r)
	})
	s.Write("list", list)
	p, _, listen, _ := s.servePool(target, "list --interval 1s")
	p.WaitForOutput("layout: host:port and ignored notes")
	for _, url := range want {
		s.AwaitOutput("dona pool proxies --state available", url)
	}
	c := s.poolClient("http://"+listen, target)
	c.expectRotation(len(want))
	if got := s.Sh("for i in $(seq 8); do curl -fsS -p -x http://%s http://%s/; done", listen, target); got != strings.Repeat("hello", 8) {
		t.Errorf("tunnels returned %q", got)
	}

	// The target invites a retry by closing the connection after every fifth POST.
	used := map[string]bool{}
	for i := range 100 {
		path := fmt.Sprint(map[bool]string{false: "/", true: "/drop"}[i%5 == 4], i)
		resp, err := c.client.Post("http://"+target+path, "text/plain", strings.NewReader("x"))
		s.Must(err)
		body, _ := io.ReadAll(resp.Body)
		s.Must(resp.Body.Close())
		if string(body) == "hello" {
			used[resp.Header.Get("Dodona-Proxy-Id")] = true
		}
	}
	if len(used) != len(want) {
		t.Errorf("POSTs succeeded through %d of %d proxies", len(used), len(want))
	}
}
