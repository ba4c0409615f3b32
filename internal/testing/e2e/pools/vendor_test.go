//go:build linux

package pools

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestChecksRespectVendorLimit(t *testing.T) {
	s := newSandbox(t)
	var active, denied, handshakes atomic.Int32
	vendor := systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodConnect {
			handshakes.Add(1)
		}
		defer active.Add(-1)
		if active.Add(1) > 16 {
			denied.Add(1)
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		<-time.After(time.Second / 2) // the vendor's latency
	})
	list := "# one dead proxy, and many logins\nhttp://" + s.Address() + "\n"
	for i := range 48 {
		list += fmt.Sprintf("http://user%d:pw@%s\n", i, vendor)
	}
	s.Write("list", list)
	args := "list --allow-private --proxy-timeout 1m --check-url http://" + vendor
	if got := s.Sh("dona pool check %s 2>&1 >/dev/null", args); !strings.Contains(got, "48 of 49 proxies passed") || !strings.Contains(got, "(line 2)") {
		t.Errorf("dona pool check printed:\n%s", got)
	}
	p := s.Background("serve", "dona pool serve --listen 127.0.0.1:0 %s", args)
	p.WaitForOutput("48 available")
	if denied.Load() > 0 || handshakes.Load() > 0 {
		t.Fatalf("the vendor denied %d checks and got %d handshakes", denied.Load(), handshakes.Load())
	}
	p.WaitForOutput("about 1.63 a second (141120 a day)")
	p.WaitForOutput("ready: http://")
	m := poolReady.FindStringSubmatch(p.Output())
	s.UntilPrinted("(line 2)", "dona pool proxies --host "+m[1]+" --identity "+m[2])
}

func TestCheckUserAgent(t *testing.T) {
	s := newSandbox(t, "tinyproxy")
	site := systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		if r.UserAgent() != "Mozilla/5.0 (X11)" {
			w.WriteHeader(http.StatusForbidden)
		}
	})
	s.Write("list", "http://"+s.tinyproxy())
	args := "list --allow-private --proxy-timeout 1m --check-url http://" + site
	s.MustPrint(1, "--check-user-agent", "dona pool check "+args)
	s.MustPrint(2, "--check-user-agent must", "dona pool check "+args+` --check-user-agent $'a\nb'`)
	args += " --check-user-agent 'Mozilla/5.0 (X11)'"
	s.MustPrint(0, "1 of 1 proxies passed", "dona pool check "+args)
	s.Background("serve", "dona pool serve --listen 127.0.0.1:0 %s", args).WaitForOutput("1 available")
}

func TestPoolCheckReadsLargeList(t *testing.T) {
	s := newSandbox(t)
	s.Sh("seq -f 'http://user%%g:pw@%s' 10000 >list; echo http://%s >>list", s.Address(), s.getOnly(hello))
	s.MustPrint(0, "1 of 10001 proxies passed", "dona pool check list --allow-private --check-url http://"+s.Address())
}

func TestPoolCheckWithFewOpenFiles(t *testing.T) {
	s := newSandbox(t)
	for range 5 {
		vendor := systest.Serve(s, func(http.ResponseWriter, *http.Request) { <-time.After(time.Second / 4) })
		s.Sh("seq -f 'http://user%%g:pw@%s' 16 >>list", vendor)
	}
	s.MustPrint(0, "80 of 80 proxies passed", "(ulimit -n 64; dona pool check list --allow-private --proxy-timeout 1m --check-url http://"+s.Address()+")")
}

func TestPoolMessages(t *testing.T) {
	s := newSandbox(t, "tinyproxy", "curl")
	tiny := s.startRealProxy(realProxies[1].command, realProxies[1].config)
	s.Write("list", tiny)
	_, _, listen, _ := s.servePool(systest.Serve(s, hello), "list")
	for command, want := range map[string]string{
		"echo https://" + tiny + " | dona pool check - --allow-private --proxy-timeout 1s --check-url https://127.0.0.1:1/": "list it as http://",
		"echo no address | dona pool check - --check-url http://127.0.0.1:1/":                                               "set --template, such as",
		"curl -s http://" + listen: "curl -x",
	} {
		if got := s.Sh("%s 2>&1 || true", command); !strings.Contains(got, want) {
			t.Errorf("%s printed %q, want %q", command, got, want)
		}
	}
}
