//go:build linux

package pools

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// shopVisit is an entry in the shop's log.
type shopVisit struct {
	exit int
	path string
	at   time.Time
}

// shop is https://example.com behind dona pool serve. Each proxy reaches it at another
// listener, so that it can tell the exits apart.
type shop struct {
	*sandbox
	listen, socks string

	mu  sync.Mutex
	log []shopVisit
}

// startShop starts a proxy for each country. respond gets the log, which ends with its request.
func startShop(s *sandbox, countries []string, respond func(w http.ResponseWriter, log []shopVisit)) *shop {
	site, list := &shop{sandbox: s}, ""
	for exit, country := range countries {
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			site.mu.Lock()
			defer site.mu.Unlock()
			site.log = append(site.log, shopVisit{exit, r.URL.Path, time.Now()})
			respond(w, site.log)
		}))
		s.Cleanup(server.Close)
		s.Write("shop.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
		proxy := proxytest.Start(s, proxytest.Options{
			Protocol: controlplanev1.Proxy_PROTOCOL_HTTP, Username: "user", Password: "secret",
			Hosts: map[string]string{"example.com:443": server.Listener.Addr().String()},
		})
		list += fmt.Sprintf("127.0.0.1:%d:user:secret:%s\n", proxy.Proxy().GetPort(), country)
	}
	s.Write("proxies.txt", list)
	s.Export("REQUESTS_CA_BUNDLE=shop.pem", "NODE_EXTRA_CA_CERTS=shop.pem", "CURL_CA_BUNDLE=shop.pem")
	target := systest.Serve(s, hello)
	_, _, site.listen, site.socks = s.servePool(target,
		"proxies.txt --template host:port:user:pass:label.country --auth crawler:PASSWORD --socks-listen 127.0.0.1:0")
	s.poolClient("http://crawler:PASSWORD@"+site.listen, target).expectRotation(len(countries))
	return site
}

func (s *shop) visits() []shopVisit {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.log)
}

// forEachLoop runs a test for each loop of the guide. crawl fetches that many pages with it.
func forEachLoop(t *testing.T, test func(s *sandbox, crawl func(site *shop, pages int))) {
	for language, command := range map[string]string{"python": "python3 crawl.py", "js": "node crawl.mjs"} {
		t.Run(language, func(t *testing.T) {
			program, file, _ := strings.Cut(command, " ")
			s := newSandbox(t, program)
			if language == "python" && s.Command("python3 -c 'import requests'").Run() != nil {
				program = "/usr/bin/python3"
				if s.Command(program+" -c 'import requests'").Run() != nil {
					t.Skip("missing tool: python3-requests")
				}
			}
			test(s, func(site *shop, pages int) {
				s.Write(file, strings.ReplaceAll(s.CodeBlock("docs/pools/gateway.md", language), "127.0.0.1:3128", site.listen))
				urls, want := "", ""
				for page := range pages {
					urls += fmt.Sprintf(" https://example.com/%d", page)
					want += fmt.Sprintf("page /%d\n", page)
				}
				if got := s.Sh("%s %s%s", program, file, urls); got != want {
					t.Errorf("the loop printed:\n%s", got)
				}
			})
		})
	}
}

func TestGuideLoopsAvoidCAPTCHAs(t *testing.T) {
	forEachLoop(t, func(s *sandbox, crawl func(*shop, int)) {
		const pages, blocked = 24, 3
		site := startShop(s, slices.Repeat([]string{"DE"}, 6), func(w http.ResponseWriter, log []shopVisit) {
			if now := log[len(log)-1]; now.exit < blocked {
				fmt.Fprint(w, "<h1>Solve this CAPTCHA</h1>")
			} else {
				fmt.Fprint(w, "page ", now.path)
			}
		})
		crawl(site, pages)
		requests := make([]int, 6)
		for _, v := range site.visits() {
			requests[v.exit]++
		}
		if !slices.Equal(requests[:blocked], []int{1, 1, 1}) || len(site.visits()) != pages+blocked {
			s.Errorf("requests at the site by exit: %v; want one for each page and each blocked exit", requests)
		}
	})
}

func TestCountryOfAList(t *testing.T) {
	s := newSandbox(t, "curl")
	countries := []string{"DE", "FR", "DE", "US"}
	site := startShop(s, countries, func(w http.ResponseWriter, log []shopVisit) { fmt.Fprint(w, log[len(log)-1].exit) })
	for _, gateway := range []string{"http://%s:PASSWORD@" + site.listen, "socks5h://%s:PASSWORD@" + site.socks} {
		for user, want := range map[string][]string{
			"crawler-country-de": {"0202", "2020"}, "crawler-country-de-session-cart42": {"0000", "2222"}, "crawler-session-cart42-country-fr": {"1111"},
		} {
			if got := s.Sh("for i in 1 2 3 4; do curl -fsS -x "+gateway+" https://example.com/; done", user); !slices.Contains(want, got) {
				t.Errorf(gateway+" used the exits %s", user, got)
			}
		}
	}
	s.MustPrint(0, "knows no proxy with country=it", "curl -sS -x http://crawler-country-it:PASSWORD@"+site.listen+" http://example.com/")
}

// The pause is longer than a request waits in the gateway, so the loops also get its 429.
func TestGuideLoopsPassOnRetryAfter(t *testing.T) {
	forEachLoop(t, func(s *sandbox, crawl func(*shop, int)) {
		const exits, pause = 2, 8 * time.Second
		site := startShop(s, slices.Repeat([]string{"DE"}, exits), func(w http.ResponseWriter, log []shopVisit) {
			if len(log) <= exits {
				w.Header().Set("Retry-After", fmt.Sprint(pause.Seconds()))
				w.WriteHeader(http.StatusTooManyRequests)
			} else {
				fmt.Fprint(w, "page ", log[len(log)-1].path)
			}
		})
		crawl(site, 3)
		log := site.visits()
		for i, refused := range log[:exits] {
			for _, v := range log[i+1:] {
				if v.exit == refused.exit && v.at.Sub(refused.at) < pause {
					s.Errorf("exit %d was used %v after its 429", v.exit, v.at.Sub(refused.at))
				}
			}
		}
	})
}

// With more exits than attempts, the gateway never has to answer 429 itself.
func TestGuideLoopsOutlastALimitOnEveryExit(t *testing.T) {
	forEachLoop(t, func(s *sandbox, crawl func(*shop, int)) {
		const exits, pause = 8, 3 * time.Second
		site := startShop(s, slices.Repeat([]string{"DE"}, exits), func(w http.ResponseWriter, log []shopVisit) {
			if last := log[len(log)-1]; last.at.Sub(log[0].at) < pause {
				w.Header().Set("Retry-After", fmt.Sprint(pause.Seconds()))
				w.WriteHeader(http.StatusTooManyRequests)
			} else {
				fmt.Fprint(w, "page ", last.path)
			}
		})
		crawl(site, 2)
	})
}
