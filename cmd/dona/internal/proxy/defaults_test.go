//go:build unix

package proxy_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

const asBrowser = "User-Agent: Mozilla/5.0"

func TestPlainProxyKeepsBrowsersOnOneVersion(t *testing.T) {
	s := newSite(t, hashedAssets)
	p, off := s.addProxy("--service", "web"), s.addProxy("--service", "web", "--sticky=false")
	var early visitor
	equal(t, "page before the split", early.get(p, "/", asPage, asBrowser), "200 v1")
	equal(t, "its cookie", early.set != nil, false)
	equal(t, "its Cache-Control", strings.HasPrefix(early.header.Get("Cache-Control"), "public"), true)

	s.change("rollout weights web v1=50 v2=50")
	pages, calls, lostWithoutCookie := map[string]int{}, map[string]int{}, 0
	for range 50 {
		var v, plain visitor
		page := v.get(p, "/", asPage, asBrowser)
		pages[page]++
		equal(t, "Cache-Control of a page", v.header.Get("Cache-Control"), "private, max-age=60")
		equal(t, "script", v.get(p, "/assets/"+page[4:]+".js", asAsset, asBrowser), page)
		equal(t, "call of the page", v.get(p, "/", "Sec-Fetch-Mode: cors", asBrowser), page)
		equal(t, "script of a page in an older tab", v.get(p, "/assets/v1.js", asAsset, asBrowser), "200 v1")

		equal(t, "script of the page from before the split", early.get(p, "/assets/v1.js", asAsset, asBrowser), "200 v1")
		equal(t, "cookie for that script", early.set != nil, false)
		calls[early.get(p, "/", "Sec-Fetch-Mode: cors", asBrowser)]++

		page = plain.get(off, "/", asPage, asBrowser)
		equal(t, "cookie with --sticky=false", plain.set != nil, false)
		if plain.get(off, "/assets/"+page[4:]+".js", asAsset, asBrowser) != page {
			lostWithoutCookie++
		}
	}
	equal(t, "variants that served pages", len(pages), 2)
	equal(t, "variants that served calls without a cookie", len(calls), 2)
	equal(t, "scripts are lost with --sticky=false", lostWithoutCookie > 0, true)
	for _, header := range []string{"Accept: */*", "Accept: text/html", "Sec-Fetch-Mode: cors", "Origin: https://shop.test"} {
		var api visitor
		api.get(p, "/", header)
		equal(t, "cookie for an API client with "+header, api.set != nil, false)
		equal(t, "its Cache-Control", strings.HasPrefix(api.header.Get("Cache-Control"), "public"), true)
	}

	// The cookie follows a page that is loaded between two splits.
	returning := visitorOf(p, "v1")
	s.change("rollout weights web v2=100")
	equal(t, "page after the split", returning.get(p, "/", asPage, asBrowser), "200 v2")
	s.change("rollout weights web v2=1 v3=99")
	equal(t, "its call in the next split", returning.get(p, "/", "Sec-Fetch-Mode: cors", asBrowser), "200 v2")
}

func TestPlainProxyDoesNotServeFilesThatAPromotionRemoved(t *testing.T) {
	s := newSite(t, hashedAssets)
	p := s.addProxy("--service", "web")
	s.change("rollout start web --stable v1 --canary v2 --steps 50,100 --step 1h")
	open := visitorOf(p, "v1")
	s.change("rollout promote web")
	equal(t, "older page at 100%", new(visitor).get(p, "/assets/v1.js", asAsset, asBrowser), "200 v1")
	s.change("rollout promote web")
	equal(t, "open page", open.get(p, "/assets/v1.js", asAsset, asBrowser), "200 v1")
	equal(t, "without a cookie", new(visitor).get(p, "/assets/v1.js", asAsset, asBrowser), "404 ")
}

func cachedFiles(c *cluster, name string) []string {
	files, err := filepath.Glob(filepath.Join(c.cache, "dona", ".callers", "*", name))
	systest.Must(c.t, err)
	return files
}

func TestPlainProxyRestartsWithoutAHost(t *testing.T) {
	c := startMTLSCluster(t, "1h")
	web, source := c.enrol("web")
	other, _ := c.enrol("other")
	c.register("web", "v1", backend(t, nil, respond("ok")), dona.WithIdentity(source))
	c.dona("ingress", "set", "web", "shop.test")
	first := c.proxy("--identity", web)
	systest.Until(t, "the cache", func() bool {
		return first.get("/", "Host: shop.test") == "200 ok" && len(cachedFiles(c, "web")) == 1
	})
	first.terminate()
	first.wait()
	c.stop()

	equal(t, "after a restart", c.proxy("--identity", web).get("/", "Host: shop.test"), "200 ok")
	for name, flags := range map[string][]string{
		"another caller":       {"--identity", other},
		"another region":       {"--identity", web, "--region", "eu"},
		"an empty --cache-dir": {"--identity", web, "--cache-dir="},
	} {
		equal(t, name, c.launch(flags...).get("/", "Host: shop.test"), "503 no endpoint can serve this request\n")
	}
}

func TestNoDefaultCacheWithADevelopmentHost(t *testing.T) {
	c, p := proxyTo(t, respond("ok"))
	equal(t, "response", p.get("/"), "200 ok")
	p.terminate()
	p.wait()
	entries, err := os.ReadDir(c.cache)
	systest.Must(t, err)
	equal(t, "entries in the cache directory", len(entries), 0)
}
