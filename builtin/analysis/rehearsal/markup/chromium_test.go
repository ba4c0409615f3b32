package markup

import (
	"context"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser/browsertest"
)

// oddPages have what real pages only sometimes do.
var oddPages = map[string]string{
	"URLs": `<a href="shop\offer">a</a> <a href=" /x y ">b</a> <a href="/café?é#é">c</a> <a href="//EXAMPLE.com:443/./a/../b">d</a>
		<a href="/sale/50%-off">e</a> <a href="https:c">f</a> <a href="../../../..">g</a> <a href="/a&#10;b">h</a> <map><area href=/area></map>`,
	"foreign content": `<svg><title/><style/><a href=/in-svg><text>Icon</text></a></svg><math><mn>1</mn></math><a href=/after>After</a>`,
	"misnested":       `<table><a href=/fostered>One</a><tr><td><b>Two<td></b>Three</table><a href=/open><p>Four<p>Five</a><template><a href=/no>No</a></template>`,
	"base":            `<base href="/docs/"><base href="/other/"><a href=a>A</a> <a href=?b>B</a>`,
	"windows-1252":    "<meta charset=windows-1252><a href=\"/caf\xe9?caf\xe9\">Caf\xe9</a>",
	"deeply nested":   strings.Repeat("<div>Row", 600) + "<a href=/last>Last</a>",
}

// realPages returns a sample of the documentation that is installed on this machine.
func realPages(t *testing.T, n int) map[string]string {
	var files []string
	for _, root := range append(filepath.SplitList(os.Getenv("DONA_TEST_PAGES")), "/usr/share/doc") {
		err := filepath.WalkDir(root, func(name string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Type().IsRegular() && filepath.Ext(name) == ".html" {
				files = append(files, name)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	pages := map[string]string{}
	for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(len(files))[:min(n, len(files))] {
		body, err := os.ReadFile(files[i])
		if err != nil {
			t.Fatal(err)
		}
		pages[files[i]] = string(body)
	}
	return pages
}

// mayHideText matches the elements whose text a Document has, but innerText does not.
var mayHideText = regexp.MustCompile(`(?i)<(details|dialog|textarea|object|video|audio|canvas|datalist|select)\b|<[^>]*\shidden[\s>=]`)

// DONA_TEST_PAGES adds directories of pages, and raises the size of the sample.
func TestAgreesWithChromium(t *testing.T) {
	tab, err := browsertest.Start(t).NewTab()
	if err != nil {
		t.Fatal(err)
	}
	defer tab.Close()
	sample := 10
	if os.Getenv("DONA_TEST_PAGES") != "" {
		sample = 60
	}
	pages := realPages(t, sample)
	t.Logf("%d real pages", len(pages))
	maps.Copy(pages, oddPages)
	for name, body := range pages {
		d := read(body)
		if d.Refresh.Target != "" {
			continue
		}
		header := http.Header{"Content-Type": {"text/html"}, "Content-Security-Policy": {"default-src 'none'"}}
		if Charset([]byte(body), "text/html") == "utf-8" { // as the rehearsal's relay does
			header.Set("Content-Type", "text/html; charset=utf-8")
		}
		shown, err := tab.Open(browser.Visit{URL: pageURL.String(), Handler: func(context.Context, *browser.Request) *browser.Response {
			return &browser.Response{Status: http.StatusOK, Header: header, Body: []byte(body)}
		}})
		if err != nil || shown.Crash != "" {
			t.Fatalf("%s: %v %s", name, err, shown.Crash)
		}
		if got, want := linksIn(d), asSent(shown.Links); !slices.Equal(got[:min(len(got), maxShownLinks)], want) {
			t.Errorf("%s has the links\n%.2000q, but in Chromium\n%.2000q", name, got, want)
		}
		got, want := strings.Join(strings.Fields(strings.Join(d.Lines, "")), ""), strings.Join(strings.Fields(shown.Text), "")
		mayHaveMore := shown.Truncated || mayHideText.MatchString(body)
		if got != want && !(mayHaveMore && isSubsequence(want, got)) {
			at := 0
			for at < min(len(got), len(want)) && got[at] == want[at] {
				at++
			}
			t.Errorf("%s has the text %.80q at byte %d, but in Chromium %.80q", name, got[at:], at, want[at:])
		}
	}
}

const maxShownLinks = 500

// linksIn returns the distinct links that the browser reports too, without their fragments' escapes.
func linksIn(d *Document) (links []string) {
	for _, r := range d.References {
		link := r.Target
		if link == "" {
			link = pageURL.Path
		}
		if strings.HasPrefix(link, "/") {
			link = "https://example.com" + link
		}
		if r.Fragment != "" {
			link += "#" + r.Fragment
		}
		isShown := r.Kind.IsLink() && r.Kind != Action && !r.NoFollow
		if isShown && !slices.Contains(links, link) {
			links = append(links, link)
		}
	}
	return links
}

var lonePercent = regexp.MustCompile(`%([^0-9A-Fa-f])`)

// asSent decodes fragments, and escapes a lone "%".
func asSent(urls []string) (links []string) {
	for _, text := range urls {
		link, fragment, _ := strings.Cut(text, "#")
		if decoded, err := url.PathUnescape(fragment); err == nil {
			fragment = decoded
		}
		link = lonePercent.ReplaceAllString(link, "%25$1")
		if fragment != "" {
			link += "#" + fragment
		}
		if !slices.Contains(links, link) {
			links = append(links, link)
		}
	}
	return links
}

func isSubsequence(part, whole string) bool {
	for i := 0; i < len(whole) && part != ""; i++ {
		if whole[i] == part[0] {
			part = part[1:]
		}
	}
	return part == ""
}
