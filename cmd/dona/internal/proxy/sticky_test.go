//go:build unix

package proxy_test

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// site is the service web with several variants, behind one or more proxies.
type site struct {
	*cluster
	proxies []*process
	changes int
}

// newSite starts v1 with all traffic, v2 and v3 without any, and a variant named probe.
func newSite(t *testing.T, serve func(variant string) http.HandlerFunc) *site {
	s := &site{cluster: startCluster(t, nil)}
	for _, variant := range []string{"v1", "v2", "v3"} {
		s.register("web", variant, backend(t, nil, serve(variant)))
	}
	s.register("web", "probe", backend(t, nil, respond("probe")))
	s.dona("rollout", "weights", "web", "v1=100")
	return s
}

func (s *site) addProxy(flags ...string) *process {
	p := s.proxy(append(flags, "--attribute-header", "probe=X-Probe")...)
	s.proxies = append(s.proxies, p)
	return p
}

// change runs a command and waits until every proxy has applied it. The proxies get changes
// in order, so it waits for a later one that it can observe.
func (s *site) change(command string) {
	s.t.Helper()
	s.dona(strings.Fields(command)...)
	s.changes++
	s.dona("flag", "set", "web", "probe", "--percent", "0", "--variant", "probe", "--match", fmt.Sprintf("probe in n%d -> probe", s.changes))
	for _, p := range s.proxies {
		systest.Until(s.t, command, func() bool { return p.get("/", fmt.Sprintf("X-Probe: n%d", s.changes)) == "200 probe" })
	}
}

// hashedAssets responds with the variant's name, but lacks the files of other variants.
func hashedAssets(variant string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/plain")
		switch dir, file, _ := strings.Cut(r.URL.Path[1:], "/"); {
		case file == "" || strings.HasPrefix(file, variant):
			w.Header().Set("Cache-Control", `public, max-age=60, s-maxage=600, private="A, B"`)
			w.Header().Set("CDN-Cache-Control", "max-age=600")
			w.Header().Set("Surrogate-Control", "max-age=600")
			w.Header().Set("Set-Cookie", "app=1")
			fmt.Fprint(w, variant)
		case dir == "spa":
			w.Header().Set("Content-Type", "text/html")
			fmt.Fprint(w, "<p>index")
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}
}

// visitor is a client that keeps the sticky cookie.
type visitor struct {
	cookie string
	header http.Header  // of the last response
	set    *http.Cookie // by the last response
}

const (
	asPage  = "Sec-Fetch-Mode: navigate"
	asAsset = "Sec-Fetch-Mode: no-cors"
)

func (v *visitor) do(p *process, method, path string, headers ...string) string {
	req, err := http.NewRequest(method, "http://"+p.Listen+path, nil)
	systest.Must(p.t, err)
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		req.Header.Add(name, value)
	}
	req.Host = req.Header.Get("Host")
	req.AddCookie(&http.Cookie{Name: "dona_sticky", Value: v.cookie})
	resp, err := client.Do(req) //nolint:bodyclose // summary closes it
	systest.Must(p.t, err)
	v.header, v.set = resp.Header, nil
	for _, cookie := range resp.Cookies() {
		if cookie.Name == "dona_sticky" {
			v.cookie, v.set = cookie.Value, cookie
		}
	}
	return summary(resp, nil)
}

func (v *visitor) get(p *process, path string, headers ...string) string {
	return v.do(p, http.MethodGet, path, headers...)
}

// visitorOf returns a new visitor whose first page came from a variant.
func visitorOf(p *process, variant string) (v *visitor) {
	for range 200 {
		if v = new(visitor); v.get(p, "/", asPage) == "200 "+variant {
			return v
		}
	}
	p.t.Fatalf("no visitor got %s", variant)
	return nil
}

func TestStickyCookie(t *testing.T) {
	c, p := proxyTo(t, hashedAssets("v1"), "--sticky")
	var v visitor
	equal(t, "first page", v.get(p, "/", asPage, "X-Forwarded-Proto: https", "Forwarded: proto=https"), "200 v1")
	equal(t, "attributes", strings.TrimPrefix(v.set.Raw, "dona_sticky="+v.cookie), "; Path=/; Max-Age=2592000; HttpOnly; SameSite=Lax")
	equal(t, "Cache-Control", v.header.Get("Cache-Control"), "private, max-age=60")
	equal(t, "headers for CDNs", v.header.Get("CDN-Cache-Control")+v.header.Get("Surrogate-Control"), "")
	equal(t, "the application's cookie", v.header.Get("Set-Cookie"), "app=1")
	for _, kind := range []string{asPage, asAsset, "Accept: */*"} {
		v.get(p, "/", kind)
		equal(t, kind+" sets the cookie again", v.set != nil, false)
		equal(t, kind+" is cacheable", strings.HasPrefix(v.header.Get("Cache-Control"), "public"), true)
	}
	for _, invalid := range []string{"short", ".", strings.Repeat("A", 26) + strings.Repeat(".a", 2000)} {
		v := visitor{cookie: invalid}
		equal(t, "invalid cookie", v.get(p, "/", asAsset), "200 v1")
		equal(t, "length of its replacement", len(v.cookie), 26)
	}
	var status struct{ Config map[string]any }
	systest.Must(t, json.Unmarshal(c.dona("status", "web", "--json"), &status))
	key, _ := status.Config["cookie_key"].(string)
	equal(t, "key in the status of "+status.Config["service"].(string), key, "")

	behind := c.proxy("--service", "web", "--sticky", "--trusted-proxy", "127.0.0.1")
	for header, secure := range map[string]bool{"X-Forwarded-Proto: https": true, `Forwarded: for=a;proto="https"`: true, "X-Forwarded-Proto: http": false} {
		var v visitor
		v.get(behind, "/", header)
		equal(t, "Secure with "+header, v.set.Secure, secure)
	}
	v = visitor{}
	v.get(c.proxy("--service", "web"), "/", asPage)
	equal(t, "cookie without --sticky", v.set != nil, false)
}

// Pages and assets go through different proxies, which share nothing but the host.
func TestStickyRouting(t *testing.T) {
	long(t)
	s := newSite(t, hashedAssets)
	pages, assets := s.addProxy("--service", "web", "--sticky"), s.addProxy("--service", "web", "--sticky", "--unit-header", "X-User")
	old, api := visitorOf(pages, "v1"), new(visitor)
	api.get(pages, "/")

	s.change("rollout start web --stable v1 --canary v2 --steps 50,100 --step 1h --reshuffle")
	for _, variant := range []string{"v1", "v2"} {
		v := visitorOf(pages, variant)
		for n := range 10 {
			equal(t, "next page", v.get(assets, "/", asPage), "200 "+variant)
			equal(t, "asset with another unit", v.get(assets, "/app.js", asAsset, "X-User: "+strconv.Itoa(n)), "200 "+variant)
		}
	}
	equal(t, "asset of the canary for a stable visitor", visitorOf(pages, "v1").get(assets, "/a/v2.js", asAsset), "404 ")

	s.change("rollout promote web")
	s.change("rollout promote web")
	for _, kind := range []string{asAsset, "Referer: http://a/", "Origin: http://a"} {
		equal(t, "open page with "+kind, old.do(assets, http.MethodPost, "/api", kind), "200 v1")
	}
	equal(t, "flag targeting", old.get(assets, "/api", asAsset, fmt.Sprintf("X-Probe: n%d", s.changes)), "200 probe")
	equal(t, "API client", api.get(assets, "/api"), "200 v2")
	equal(t, "asset for an API client", api.get(assets, "/a/v1.js"), "200 v1")

	unit, tag, _ := strings.Cut(old.cookie, ".")
	for _, cookie := range []string{"", unit, unit + ".v1", unit + "." + tag[:8] + strings.Repeat("0", 20), rand.Text() + "." + tag} {
		forger := visitor{cookie: cookie}
		equal(t, "standby's asset with cookie "+cookie, forger.get(assets, "/a/v1.js", asAsset), "404 ")
	}

	firstTab := *old
	equal(t, "second tab", old.get(pages, "/", "Accept: text/html,*/*", "Referer: http://a/"), "200 v2")
	equal(t, "its unhashed asset", old.get(assets, "/app.js", asAsset), "200 v2")
	equal(t, "asset of the first tab", old.get(assets, "/a/v1.js", asAsset), "200 v1")
	equal(t, "the same with HEAD", old.do(assets, http.MethodHead, "/a/v1.js", asAsset), "200 ")
	equal(t, "the same from a single-page application", old.get(assets, "/spa/v1.js", asAsset), "200 v1")
	equal(t, "POST is not repeated", old.do(assets, http.MethodPost, "/a/v1", asAsset), "404 ")
	equal(t, "removed page", old.get(assets, "/a/v1.html", asPage), "404 ")
	equal(t, "asset of no variant", old.get(assets, "/a/none.js", asAsset), "404 ")
	equal(t, "newer page whose cookie was lost", firstTab.get(assets, "/a/v2.js", asAsset), "200 v2")

	s.change("rollout start web --stable v2 --canary v3 --steps 50,100 --step 1h")
	restarted := s.addProxy("--service", "web", "--sticky")
	equal(t, "asset of a standby that left the weights", old.get(restarted, "/a/v1.js", asAsset), "200 v1")
	canary := visitorOf(pages, "v3")
	for _, command := range []string{"rollout abort web", "rollout rollback web"} {
		s.change(command)
		equal(t, "asset after "+command, canary.get(assets, "/a/v3.js", asAsset), "404 ")
		equal(t, "request after "+command, canary.get(assets, "/api", asAsset), "200 v2")
	}
	s.change("rollout weights web v1=0 v2=100")
	equal(t, "asset of a variant at 0%", old.get(assets, "/a/v1.js", asAsset), "404 ")
}

func TestStickyMissesAreNotFailures(t *testing.T) {
	long(t)
	s := newSite(t, hashedAssets)
	flags := []string{"--service", "web", "--sticky", "--failure-status", "404", "--cache-dir", filepath.Join(t.TempDir(), "cache")}
	p := s.addProxy(flags...)
	old := visitorOf(p, "v1")
	s.change("rollout start web --stable v1 --canary v2 --steps 100 --step 1h --min-requests 1000")
	equal(t, "page", old.get(p, "/", asPage), "200 v2")
	for range 5 {
		equal(t, "old asset", old.get(p, "/a/v1.js", asAsset), "200 v1")
		equal(t, "old asset with HEAD", old.do(p, http.MethodHead, "/a/v1.js", asAsset), "200 ")
	}
	equal(t, "asset that the canary's own page lacks", visitorOf(p, "v2").get(p, "/a/v1.js", asAsset), "404 ")
	p.terminate()
	p.wait() // it sends its last report
	systest.Eventually(t, func() error {
		var status struct {
			Stats []struct{ Variant, Errors string }
		}
		systest.Must(t, json.Unmarshal(s.dona("status", "web", "--json"), &status))
		if got := fmt.Sprint(status.Stats); !strings.Contains(got, "{v2 1}") {
			return fmt.Errorf("errors by variant: %s", got)
		}
		return nil
	})
	s.stop()
	equal(t, "old asset after a restart without a host", old.get(s.proxy(flags...), "/a/v1.js", asAsset), "200 v1")
}

func TestStickyServicesShareTheCookie(t *testing.T) {
	long(t)
	s := newSite(t, hashedAssets)
	s.register("shop", "v2", backend(t, nil, hashedAssets("shop")))
	s.dona("ingress", "set", "web", "127.0.0.1")
	s.dona("ingress", "set", "web", "a.test/eu", "--region", "eu")
	s.dona("ingress", "set", "shop", "a.test/shop")
	p := s.addProxy("--sticky")
	s.change("rollout weights web v1=100")
	v := visitorOf(p, "v1")
	s.change("rollout start web --stable v1 --canary v2 --steps 100 --step 1h")
	equal(t, "page of another service", v.get(p, "/shop", asPage, "Host: a.test"), "200 shop")
	equal(t, "asset of the first service", v.get(p, "/app.js", asAsset), "200 v1")
	equal(t, "forbidden region", v.get(p, "/eu/v1.js", asAsset, "Host: a.test"), "503 no endpoint can serve this request\n")
}
