package gateway

import (
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// world is a gateway with five labeled exits. The site's response names the exit that it saw.
type world struct {
	*gateway
	socks string
	exits map[string]*proxytest.Server

	mu   sync.Mutex
	seen []string // the site's log of exits
}

func startWorld(t *testing.T, on controlplanev1.OnUnavailable, clients ...string) *world {
	w := &world{exits: map[string]*proxytest.Server{}}
	content := snapshot(t, on)
	content.Proxies, content.Credentials, content.Routings[0].WaitTimeout = nil, nil, durationpb.New(time.Hour)
	for name, labels := range map[string]map[string]string{
		"de1": {"country": "DE", "city": "Bad Homburg"}, "de2": {"country": "de", "exit_type": "mobile"},
		"fr": {"country": "FR"}, "us": {"country": "US", "city": "Kansas City"}, "none": nil,
	} {
		page := func(out http.ResponseWriter, _ *http.Request) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.seen = append(w.seen, name)
			fmt.Fprint(out, name)
		}
		secure := httptest.NewTLSServer(http.HandlerFunc(page))
		t.Cleanup(secure.Close)
		w.exits[name] = proxytest.Start(t, proxytest.Options{Protocol: controlplanev1.Proxy_PROTOCOL_SOCKS5, Hosts: map[string]string{
			"shop.example:80": systest.Serve(t, page), "shop.example:443": secure.Listener.Addr().String(),
		}})
		proxy := assigned(w.exits[name])
		proxy.ProxyId, proxy.Labels = name, labels
		content.Proxies = append(content.Proxies, proxy)
	}
	host := startControlPlane(t, content)
	config := plaintext + "gateway:\n  upstreams: {allow: [loopback]}\n"
	if len(clients) > 0 {
		config += "  clients:\n"
	}
	for _, name := range clients {
		config += fmt.Sprintf("    - {name: %s, passwordFile: %s}\n", name, host.system.Write("password", "pw\n"))
	}
	w.gateway = startGateway(t, host, config, "-socks-listen", "127.0.0.1:0")
	w.socks = w.listener("socks")
	return w
}

// ways lists the scheme of the proxy's URL and that of the site's.
var ways = map[string][2]string{"HTTP": {"http", "http"}, "CONNECT": {"http", "https"}, "SOCKS5": {"socks5h", "https"}}

// visit returns the exit, or else the gateway's error.
func (w *world) visit(way, user string) string {
	proxy := &url.URL{Scheme: ways[way][0], User: url.UserPassword(user, "pw"), Host: w.clients}
	if way == "SOCKS5" {
		proxy.Host = w.socks
	}
	client := &http.Client{Timeout: systest.Patience, Transport: &http.Transport{
		DisableKeepAlives: true, Proxy: http.ProxyURL(proxy), TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
	}}
	resp, err := client.Get(ways[way][1] + "://shop.example/")
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return fmt.Sprintf("%s: %s %v", resp.Status, body, err)
	}
	return string(body)
}

// used returns the distinct results of ten visits.
func (w *world) used(way, user string) string {
	results := map[string]bool{}
	for range 10 {
		results[w.visit(way, user)] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(results)), " ")
}

// log returns the exits that the site has seen since the last call.
func (w *world) log() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	seen := slices.Compact(slices.Sorted(slices.Values(w.seen)))
	w.seen = nil
	return strings.Join(seen, " ")
}

func (w *world) setHealth(health controlplanev1.Health, exits ...string) {
	w.host.locked(func() {
		for _, proxy := range w.host.content.Proxies {
			if slices.Contains(exits, proxy.ProxyId) {
				proxy.Health = health
			}
		}
	})
	w.refresh()
}

const (
	everyExit = "de1 de2 fr none us"
	someUUID  = "0b1c7a52-93de-4c0f-8a3e-5f6d2c1b9e47"
)

func TestUsernamesSelectLabels(t *testing.T) {
	systest.Long(t)
	for _, clients := range [][]string{nil, {"al", "my-crawler-bot", "al-country-it"}} {
		w := startWorld(t, direct, clients...)
		rotating := map[string]string{
			"al": everyExit, "my-crawler-bot": everyExit, "al-country-de": "de1 de2", "my-crawler-bot-Country-DE": "de1 de2",
			"al-city-bad-homburg": "de1", "al-city-Bad_Homburg-country-de": "de1", "al-exit-type-mobile": "de2", "al-exit_type-mobile": "de2",
			"al-city-kansas-city-session-1": "us", "al-session-" + someUUID + "-country-fr": "fr",
		}
		unknown := []string{"al-country-xx", "al-country-", "al-country--session-1", "al-session-1-country-xx", "al-country-fr-city-kansas_city"}
		if clients == nil {
			unknown = append(unknown, "al-country-it")
		} else {
			rotating["al-country-it"] = everyExit
			unknown = append(unknown, "al-contry-de")
		}
		for way, refusal := range map[string]string{"HTTP": "knows no proxy with", "CONNECT": "Misdirected Request", "SOCKS5": "not allowed"} {
			for user, want := range rotating {
				if got := w.used(way, user); got != want {
					t.Errorf("clients %v, %s as %s: got %s, want %s", clients, way, user, got, want)
				}
			}
			w.log()
			for _, user := range unknown {
				if got := w.visit(way, user); !strings.Contains(got, refusal) || w.log() != "" {
					t.Errorf("clients %v, %s as %s: %s", clients, way, user, got)
				}
			}
			if got := w.used(way, "my-crawler-bot-session-"+someUUID); w.exits[got] == nil {
				t.Errorf("clients %v, %s: a session used %s", clients, way, got)
			}
		}
		german := w.visit("HTTP", "al-country-de-session-abc")
		for way := range ways {
			french := w.visit(way, "al-country-fr-session-abc")
			if got := w.used(way, "al-session-abc-country-DE"); got != german || !strings.HasPrefix(got, "de") || french != "fr" {
				t.Errorf("clients %v, %s: a session on %s used %s, and %s in France", clients, way, german, got, french)
			}
		}
		for _, user := range []string{"al-session--country-de", "al-country-" + strings.Repeat("x", 1024)} {
			if got := w.visit("HTTP", user); !strings.HasPrefix(got, "407") {
				t.Errorf("clients %v, as %.40s: %s", clients, user, got)
			}
		}
		if got := w.visit("HTTP", "bo-country-de"); strings.HasPrefix(got, "407") != (clients != nil) {
			t.Errorf("clients %v, as a stranger: %s", clients, got)
		}
	}
}

func TestBanReportKeepsTheCountry(t *testing.T) {
	systest.Long(t)
	const user = "al-country-de-session-1"
	w := startWorld(t, direct, "al")
	banned := w.visit("CONNECT", user)
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, Proxy: http.ProxyURL(w.url(url.UserPassword(user, "pw")))}}
	resp, err := client.Post("http://dodona.invalid/ban?url=https://shop.example", "", nil)
	systest.Must(t, err)
	systest.Must(t, resp.Body.Close())
	want := map[string]string{"de1": "de2", "de2": "de1"}[banned]
	if got := w.used("CONNECT", user); resp.StatusCode != http.StatusOK || got != want {
		t.Errorf("the report of %s got %s, and then the session used %s", banned, resp.Status, got)
	}
}

func TestCountryThatFails(t *testing.T) {
	w := startWorld(t, direct)
	users := []string{"al-country-de", "al-country-de-session-1"}
	expect := func(when, result, log string) {
		t.Helper()
		w.log()
		for way := range ways {
			for _, user := range users {
				if got := w.used(way, user); way == "HTTP" && !strings.HasPrefix(got, result) {
					t.Errorf("%s, as %s: %s", when, user, got)
				}
			}
		}
		if got := w.log(); got != log {
			t.Errorf("%s, the site saw %q", when, got)
		}
	}
	first, second := "de1", "de2"
	if w.visit("HTTP", users[1]) == second {
		first, second = second, first
	}
	w.exits[first].Close()
	expect("with one exit down", second, second)
	w.exits[second].Close()
	expect("with both down", "502", "")

	const unavailable = "503 Service Unavailable: this gateway has no healthy proxy with country=de"
	w.setHealth(controlplanev1.Health_HEALTH_UNHEALTHY, first, second)
	expect("with both unhealthy", unavailable, "")
	w.host.locked(func() {
		w.host.content.Proxies = slices.DeleteFunc(w.host.content.Proxies, func(p *controlplanev1.Proxy) bool { return p.ProxyId == first || p.ProxyId == second })
	})
	w.refresh()
	expect("with both removed", unavailable, "")
	if got := w.visit("HTTP", "al-exit_type-mobile"); !strings.HasPrefix(got, "503") {
		t.Errorf("a key that has left with its proxy: %s", got)
	}
	if got := w.metric("direct_total"); got != "0" {
		t.Errorf("%s direct connections", got)
	}
}

func TestRequestWaitsForItsCountry(t *testing.T) {
	systest.Long(t)
	w := startWorld(t, controlplanev1.OnUnavailable_ON_UNAVAILABLE_WAIT)
	w.setHealth(controlplanev1.Health_HEALTH_UNHEALTHY, "fr")
	results := make(chan string, len(ways))
	for way := range ways {
		go func() { results <- w.visit(way, "al-country-fr") }()
	}
	systest.Until(t, "the requests to wait", func() bool { return w.metric("waiting_requests") == "3" })
	if got := w.visit("HTTP", "al-country-xx"); !strings.HasPrefix(got, "421") {
		t.Errorf("an unknown country: %s", got)
	}
	w.refresh()
	w.setHealth(controlplanev1.Health_HEALTH_AVAILABLE, "fr")
	for range ways {
		if got := <-results; got != "fr" {
			t.Errorf("after the wait: %s", got)
		}
	}
}

// Without a session ID, a sticky routing keeps one exit for each country.
func TestStickyClientInTwoCountries(t *testing.T) {
	systest.Long(t)
	w := startWorld(t, fail)
	w.host.locked(func() {
		w.host.content.Routings[0].Stickiness = &controlplanev1.Stickiness{Mode: controlplanev1.Stickiness_MODE_STRICT}
	})
	w.refresh()
	german := w.visit("HTTP", "al-country-de")
	if got := w.used("HTTP", "al-country-fr") + " " + w.used("HTTP", "al-country-de"); got != "fr "+german {
		t.Errorf("after %s, the client got %s", german, got)
	}
}

func TestWaitingCountryBlocksNoOther(t *testing.T) {
	systest.Long(t)
	w := startWorld(t, controlplanev1.OnUnavailable_ON_UNAVAILABLE_WAIT)
	w.setHealth(controlplanev1.Health_HEALTH_UNHEALTHY, "fr")
	french := make(chan string, 1)
	go func() { french <- w.visit("HTTP", "al-country-fr") }()
	systest.Until(t, "the request to wait", func() bool { return w.metric("waiting_requests") == "1" })
	for _, user := range []string{"al", "al-country-us"} {
		if got := w.visit("HTTP", user); w.exits[got] == nil {
			t.Errorf("as %s: %s", user, got)
		}
	}
	w.setHealth(controlplanev1.Health_HEALTH_AVAILABLE, "fr")
	if got := <-french; got != "fr" {
		t.Errorf("after the wait: %s", got)
	}
}
