package discover

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/temoto/robotstxt"
)

const agent = "dodona-rehearsal"

var site = &url.URL{Scheme: "https", Host: "example.com", Path: "/"}

func TestRobots(t *testing.T) {
	for _, c := range []struct{ rules, allowed, denied string }{
		{"Allow: /$\nDisallow: /", "/", "/private/"},
		{"Disallow: /löschen", "/loschen", "/l%c3%b6schen/7"},
		{"Disallow: /%7Ea%2Fb", "/~a/b", "/~a%2fb"},
		{"Disallow: /tie\nAllow: /tie\nDisallow: /tier", "/tie", "/tier"},
		{"Disallow: /a*.php$", "/b/a.php", "/a.php.php"},
		{"Disallow: /*?sort=", "/a?page=2", "/a?sort=name"},
		{"Disallow: /\n\nUSER-AGENT: Dodona-Rehearsal/1\nUser-agent: other\nDisallow: /b # comment", "/a", "/b"},
		{"Disallow:\nUser-agent: other\nDisallow: /\nUser-agent: *\n\tdisallow : /b ", "/a", "/b"},
	} {
		for _, lineEnd := range []string{"\n", "\r\n", "\r"} {
			robots := ParseRobots(strings.ReplaceAll("\ufeffUser-agent: *\n"+c.rules, "\n", lineEnd), agent)
			if !robots.Allows(Resolve(site, c.allowed)) || robots.Allows(Resolve(site, c.denied)) {
				t.Errorf("%q must allow %s, and deny %s", c.rules, c.allowed, c.denied)
			}
		}
	}
}

// The other parser departs from RFC 9309 only for wildcards, escapes and ties.
func TestRobotsAgreeWithAnotherParser(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	paths := []string{"/", "/a", "/ab", "/a/", "/a/b", "/b", "/b?c"}
	for range 500 {
		content := ""
		for i, at := range random.Perm(len(paths)) {
			if i == 0 || random.IntN(3) == 0 {
				content += "User-agent: " + []string{"*", agent, "other"}[random.IntN(3)] + "\n"
			}
			content += []string{"Allow: ", "Disallow: "}[random.IntN(2)] + paths[at] + "\n"
		}
		other, err := robotstxt.FromString(content)
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range paths {
			if got := ParseRobots(content, agent).Allows(Resolve(site, path)); got != other.TestAgent(path, agent) {
				t.Fatalf("got %t for %s with:\n%s", got, path, content)
			}
		}
	}
}

const sitemap = `<?xml version="1.0"?><urlset xmlns="http://www.sitemaps.org/schemas/sitemap/0.9">
<url><loc> https://example.com/a?b=1&amp;copy=2 </loc><image:image><image:loc>https://example.com/a.png</image:loc></image:image></url>
<!-- <url><loc>https://example.com/old</loc></url> -->
<url><loc>https://other.example/b</loc></url><url><loc><![CDATA[https://example.com/größe]]></loc></url></urlset>`

func TestSitemapVariations(t *testing.T) {
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	if _, err := w.Write([]byte(sitemap)); errors.Join(err, w.Close()) != nil {
		t.Fatal(err)
	}
	for _, body := range []string{sitemap, "\ufeff" + strings.ReplaceAll(sitemap, "\n", "\r\n"), packed.String(), sitemap[:len(sitemap)-5]} {
		if got := ParseSitemap([]byte(body)).Pages; !slices.Equal(got, []string{"/a?b=1&copy=2", "/gr%C3%B6%C3%9Fe"}) {
			t.Errorf("got %q for %q", got, body)
		}
	}
}

func FuzzParsers(f *testing.F) {
	f.Add(sitemap, "/a")
	f.Add("User-agent: *\nDisallow: /a*%4$", "/ab?c d")
	f.Fuzz(func(t *testing.T, content, reference string) {
		for _, page := range append(ParseSitemap([]byte(content)).Pages, reference) {
			frontier := NewFrontier()
			frontier.Add(Source{Site: site, URL: site, Versions: Canary}, []Anchor{{Reference: page}})
			for _, link := range frontier.Links {
				ParseRobots(content, agent).Allows(link.URL)
				if link.URL.Host != site.Host || strings.ContainsAny(link.URL.RequestURI(), " \r\n") {
					t.Errorf("%q leads to %q", page, link.URL)
				}
			}
		}
	})
}

func TestOneKindDoesNotUseUpTheCrawl(t *testing.T) {
	f := NewFrontier()
	from := Source{Site: site, URL: site, Versions: Stable}
	for day := range 1000 {
		f.Add(from, []Anchor{{Reference: fmt.Sprint("/calendar?day=", day)}})
	}
	from.Depth = 2
	f.Add(from, []Anchor{{Reference: "/pricing"}})
	for range 40 {
		if f.Next().URL.Path == "/pricing" {
			return
		}
	}
	t.Error("the first 40 pages are all from the calendar")
}

func TestOtherSitemapFormats(t *testing.T) {
	for _, body := range []string{
		"\ufeffhttps://example.com/a\r\n\r\nhttps://example.com/b?c=1\r\n",
		`<sm:urlset xmlns:sm="x"><sm:url><sm:loc>https://example.com/a</sm:loc></sm:url><sm:url><sm:loc>https://example.com/b?c=1</sm:loc></sm:url></sm:urlset>`,
		`<rss><channel><title>A</title><link>https://example.com/a</link><item><link>https://example.com/b?c=1</link></item></channel></rss>`,
		`<feed><link rel="self" href="https://example.com/feed"/><entry><title/><link href="https://example.com/a"/></entry><entry><link href="https://example.com/b?c=1"/></entry></feed>`,
	} {
		if got := ParseSitemap([]byte(body)).Pages; !slices.Equal(got, []string{"/a", "/b?c=1"}) {
			t.Errorf("got %q for %q", got, body)
		}
	}
}

func TestSitemapURLs(t *testing.T) {
	for entry, want := range map[string]string{
		"<![CDATA[https://example.com/a?id=1&section=2&amp;b]]>": "/a?id=1&section=2&amp;b",
		"https://example.com/a?id=1&section=2&amp;copy=3&#38;b":  "/a?id=1&section=2&copy=3&b",
		"https://example.com/50%-off.html":                       "/50%25-off.html",
		"https://example.com":                                    "/",
		"posts/1#top":                                            "posts/1",
	} {
		got := ParseSitemap([]byte("<urlset><url><loc>\n" + entry + "\n</loc></url></urlset>")).Pages
		if !slices.Equal(got, []string{want}) {
			t.Errorf("%s gives %q, want %q", entry, got, want)
		}
	}
}
