//go:build linux

package pools

import (
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// loggingSite is a site with an address of its own that records the exits of requests for /page.
type loggingSite struct {
	address string
	mu      sync.Mutex
	exits   map[byte]bool // by the last byte of the address
}

func (s *sandbox) loggingSite(ip string, handle func(w http.ResponseWriter, exit byte)) *loggingSite {
	l, err := net.Listen("tcp", ip+":0")
	s.Must(err)
	site := &loggingSite{address: l.Addr().String(), exits: map[byte]bool{}}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		exit := netip.MustParseAddrPort(r.RemoteAddr).Addr().As4()[3]
		if r.URL.Path == "/page" {
			site.mu.Lock()
			site.exits[exit] = true
			site.mu.Unlock()
		}
		handle(w, exit)
	})}}
	server.Start()
	s.Cleanup(server.Close)
	return site
}

// exitsOf returns the exits that a site sees in 32 requests with these options for curl.
func (s *sandbox) exitsOf(site *loggingSite, options string) []byte {
	site.mu.Lock()
	clear(site.exits)
	site.mu.Unlock()
	s.Sh("curl -s -o /dev/null -H 'Connection: close' %s 'http://%s/page?[1-32]' || true", options, site.address)
	site.mu.Lock()
	defer site.mu.Unlock()
	return slices.Sorted(maps.Keys(site.exits))
}

// proxyWithExit starts a proxy whose connections to sites come from 127.0.1.exit.
func (s *sandbox) proxyWithExit(exit byte) string {
	port := s.Port()
	s.Write(port+".conf", fmt.Sprintf("Listen 127.0.0.1\nPort %s\nBind 127.0.1.%d\nLogLevel Error\n", port, exit))
	s.Background("tinyproxy"+port, "tinyproxy -d -c %s.conf", port)
	systest.Until(s, "tinyproxy", func() bool { status, _ := systest.Get("http://127.0.0.1:" + port); return status != 0 })
	return "127.0.0.1:" + port + "\n"
}

func TestCheckSiteCostsOtherSitesNoProxy(t *testing.T) {
	t.Parallel()
	for name, refuse := range map[string]func(http.ResponseWriter){
		"403":   func(w http.ResponseWriter) { w.WriteHeader(http.StatusForbidden) },
		"reset": func(http.ResponseWriter) { panic(http.ErrAbortHandler) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t, "tinyproxy", "curl")
			var refusedUpTo atomic.Int32
			checked := s.loggingSite("127.0.2.1", func(w http.ResponseWriter, exit byte) {
				if int32(exit) <= refusedUpTo.Load() {
					refuse(w)
				}
			})
			other := s.loggingSite("127.0.2.2", func(http.ResponseWriter, byte) {})
			all := []byte{1, 2, 3, 4, 5, 6, 7, 8}
			var list strings.Builder
			for _, exit := range all {
				list.WriteString(s.proxyWithExit(exit))
			}
			s.Write("list", list.String())
			p := s.Background("serve", "dona pool serve list --listen 127.0.0.1:0 --socks-listen 127.0.0.1:0 --allow-private --check-interval 1s --check-url http://%s/", checked.address)
			p.WaitForOutput("ready: http://")
			m := poolReady.FindStringSubmatch(p.Output())
			s.Export("DONA_HOST="+m[1], "DONA_IDENTITY="+m[2])
			tunnel := "-p -x " + m[3] // hides the statuses from the gateway, so only checks find a 403
			clients := []string{"-x " + m[3], tunnel, "-x socks5h://" + m[4]}
			await := func(site *loggingSite, want []byte) {
				t.Helper()
				systest.Until(s, fmt.Sprintf("exits %d", want), func() bool { return slices.Equal(s.exitsOf(site, tunnel), want) })
			}
			expect := func(site *loggingSite, want []byte) {
				t.Helper()
				for _, client := range clients {
					if got := s.exitsOf(site, client); !slices.Equal(got, want) {
						t.Errorf("with curl %s, %s saw the exits %v, want %v", client, site.address, got, want)
					}
				}
			}
			await(other, all)

			refusedUpTo.Store(6)
			s.UntilPrinted("6 not used for 127.0.2.1", "dona pool availability")
			p.WaitForOutput("6 of the available not used for 127.0.2.1")
			proxies := s.Sh("dona pool proxies")
			if strings.Count(proxies, "AVAILABLE") != 8 || strings.Count(proxies, "not used for 127.0.2.1") != 6 {
				t.Errorf("dona pool proxies printed:\n%s", proxies)
			}
			expect(other, all)
			await(checked, all[6:])
			expect(checked, all[6:])

			refusedUpTo.Store(8)
			p.WaitForOutput("the URL fails through every proxy")
			expect(other, all)

			refusedUpTo.Store(0)
			systest.Until(s, "no denied site", func() bool { return !strings.Contains(s.Sh("dona pool proxies"), "not used for") })
			if name == "403" { // the gateway's own suspensions for resets outlast the check's
				await(checked, all)
			}
		})
	}
}

func TestProxyWithADeadExit(t *testing.T) {
	s := newSandbox(t)
	var dead atomic.Bool
	failing := systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		if dead.Load() {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		hello(w, r)
	})
	s.Write("list", "http://"+strings.Join([]string{failing, systest.Serve(s, hello), systest.Serve(s, hello)}, "\nhttp://"))
	p, _, listen, _ := s.servePool("a.example:80", "list --check-interval 1s --check-url http://a.example/")
	p.WaitForOutput("3 available")

	// Checks see one site, so it takes traffic to find that the proxy works at none.
	dead.Store(true)
	p.WaitForOutput("is not used for a.example")
	s.Sh("test $(dona pool proxies | grep -c AVAILABLE) = 3")
	site := s.poolClient("http://"+listen, "b.example")
	systest.Until(s, "an ejection", func() bool {
		if site.get() == "" {
			t.Fatal("a request failed")
		}
		return strings.Contains(p.Output(), "is SUSPECT")
	})

	dead.Store(false)
	s.poolClient("http://"+listen, "c.example").expectRotation(3)
	s.poolClient("http://"+listen, "a.example").expectRotation(3)
}

func TestProxyThatReturnsItsOwnPage(t *testing.T) {
	s := newSandbox(t)
	var spent atomic.Bool
	failing := systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		if spent.Load() && r.Method != http.MethodConnect { // BASIC still passes
			http.Error(w, "no quota left for "+r.Host, http.StatusPaymentRequired)
			return
		}
		hello(w, r)
	})
	s.Write("list", "http://"+strings.Join([]string{failing, systest.Serve(s, hello), systest.Serve(s, hello)}, "\nhttp://"))
	p, _, listen, _ := s.servePool("a.example:80", "list --check-interval 1s --check-url http://a.example/")
	p.WaitForOutput("3 available")
	site := s.poolClient("http://"+listen, "b.example")

	spent.Store(true)
	p.WaitForOutput("2 available, 0 failing, 0 being checked, 1 excluded by --check-url")
	s.UntilPrinted("the proxy returned 402 with its own page", "dona pool proxies")
	site.expectRotation(2)

	spent.Store(false)
	site.expectRotation(3)
}
