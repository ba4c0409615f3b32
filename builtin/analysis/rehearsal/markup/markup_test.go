package markup

import (
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/japanese"
	"golang.org/x/text/encoding/unicode"
)

var pageURL = &url.URL{Scheme: "https", Host: "example.com", Path: "/shop/bread/rye.html"}

func read(body string) *Document { return Read(Input{URL: pageURL, Body: []byte(body), Quote: true}) }

func targets(d *Document) (all []string) {
	for _, r := range d.References {
		all = append(all, r.Kind.String()+" "+r.Target)
	}
	return all
}

func TestCharacterSets(t *testing.T) {
	padding := "<!--" + strings.Repeat(" ", 2000) + "-->"
	for _, c := range []struct {
		encoding          encoding.Encoding
		head, text, query string
	}{
		{unicode.UTF8, padding, "café", "caf%C3%A9"},
		{unicode.UTF8, "<meta charset=utf-16>", "café", "caf%C3%A9"},
		{unicode.UTF16(unicode.BigEndian, unicode.UseBOM), "", "café", "caf%C3%A9"},
		{charmap.Windows1252, padding, "café au lait", "caf%E9%20au%20lait"},
		{japanese.ShiftJIS, `<meta http-equiv=Content-Type content="text/html; charset=Shift_JIS">`, "パン", "%83p%83%93"},
	} {
		body, err := c.encoding.NewEncoder().String(c.head + `<a href="/` + c.text + "?q=" + c.text + `">` + c.text + "</a>")
		if err != nil {
			t.Fatal(err)
		}
		d, want := read(body), "link /"+url.PathEscape(c.text)+"?q="+c.query
		if !slices.Equal(d.Lines, []string{c.text}) || !slices.Equal(targets(d), []string{want}) {
			t.Errorf("%v: got %q and %q, want %q", c.encoding, d.Lines, targets(d), want)
		}
	}
	if d := read("<meta charset=windows-1252>café"); d.Lines[0] != "cafÃ©" {
		t.Errorf("a wrong declaration gives %q, unlike in a browser", d.Lines)
	}
}

func TestUndeclaredUTF8DoesNotDependOnThePosition(t *testing.T) {
	const content = `<a href="/café/パン?q=é">Café</a>`
	want := []string{"link /caf%C3%A9/%E3%83%91%E3%83%B3?q=%C3%A9"}
	for length := 980; length < 1050; length++ {
		d := read(strings.Repeat(" ", length) + content)
		if !slices.Equal(d.Lines, []string{"Café"}) || !slices.Equal(targets(d), want) {
			t.Errorf("after %d bytes: got %q and %q", length, d.Lines, targets(d))
		}
	}
	if d := read("<p>5 €"); !slices.Equal(d.Lines, []string{"5 €"}) {
		t.Errorf("as the last character: got %q", d.Lines)
	}
}

func TestReferences(t *testing.T) {
	got := targets(read(`<link rel="shortcut icon" href=/i.ico><link rel=canonical href=/c><link rel=stylesheet href=s.css>
		<img src=a.png srcset="b,1.png 2x,c.png, d.png 900w"><video src=v.mp4 poster=p.jpg></video><svg><use href="/s.svg#a"/><use href="#b"/></svg>
		<a href=m.PDF>a</a><a href=/export download>b</a><a href="">c</a><a href=mailto:a@example.com>d</a><a name=e>e</a>
		<template><script src=/t.js></script></template><noscript><img src=/n.png></noscript><script type=application/json src=/j></script>`))
	const in = " /shop/bread/"
	want := []string{
		"image /i.ico", "style sheet" + in + "s.css", "image" + in + "a.png", "image" + in + "b,1.png", "image" + in + "c.png", "image" + in + "d.png",
		"media file" + in + "v.mp4", "image" + in + "p.jpg", "image /s.svg", "download" + in + "m.PDF", "link /export", "link ", "link mailto:a@example.com",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}

func TestEndOfADocument(t *testing.T) {
	for body, want := range map[string]int{
		"<main><p>Text":                      1,
		"<main><p>Text</main><p>End":         0,
		"<p>Text<script>if (a <":             1,
		"<p>Text<a hre":                      1,
		"<svg><title/><path/></svg><p>Text":  0,
		"<div><div>Text</div></body></html>": 1,
		"<p>Text<!-- </body> --></p></html>": 0,
	} {
		if d := read(body); d.OpenElements != want || d.Lines[0] != "Text" || len(d.Lines) > 2 {
			t.Errorf("%s: got %d open elements and %q, want %d", body, d.OpenElements, d.Lines, want)
		}
	}
}

func TestRefresh(t *testing.T) {
	for value, want := range map[string]Refresh{
		"0; /deal": {"/deal", 0}, "0;URL='/deal'x": {"/deal", 0}, ` 3.5 , url = "/deal"`: {"/deal", 3e9}, "0 /deal": {"/deal", 0},
		"30": {}, "soon; /deal": {}, "0;url=": {},
	} {
		if got := Read(Input{URL: pageURL, Header: http.Header{"Refresh": {value}}}).Refresh; got != want {
			t.Errorf("%q gives %v, want %v", value, got, want)
		}
	}
}

func TestShortcutAgreesWithTheURLParser(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	parts := []string{"/", "/", "..", "../", "./", ".", "a", "b.html", "?", "x=1", "%2e", " ", `\`, ":", "https://", "http://", "example.com", "a.org", "é", "0x7f", "https://example.com"}
	taken := 0
	for range 20_000 {
		reference := ""
		for range random.IntN(6) {
			reference += parts[random.IntN(len(parts))]
		}
		page := *pageURL
		page.Path, page.RawQuery = []string{"/", "/a", "/a/b/", "/a//b"}[random.IntN(4)], []string{"", "to=/a/b"}[random.IntN(2)]
		r := newResolver(&page, nil)
		if got := r.join(reference); got != "" {
			taken++
			if want := r.parse(reference + "#"); got != want {
				t.Fatalf("%q on %s gives %q, want %q", reference, &page, got, want)
			}
		}
	}
	if taken < 2000 {
		t.Errorf("the shortcut applied only %d times", taken)
	}
}

// The URL parser allocates for each character, which would be most of the cost of a crawl.
func TestPlainURLOfTheOwnSiteSkipsTheURLParser(t *testing.T) {
	for _, host := range []string{"example.com", "127.0.0.1:8080"} {
		page := &url.URL{Scheme: "http", Host: host, Path: "/"}
		link := page.String() + strings.Repeat("page/", 40)
		var got *url.URL
		allocations := testing.AllocsPerRun(10, func() { got = Resolve(page, link) })
		if got.String() != link || allocations > 10 {
			t.Errorf("got %s with %.0f allocations", got, allocations)
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add(`<base href=//a.org/><a href="\\x">a</a><img srcset=",, a"><table><a href=?é>`)
	f.Add(strings.Repeat("<b id=1><div>", 400) + "<a href=/last>")
	f.Fuzz(func(t *testing.T, body string) {
		for _, r := range read(body).References {
			u := r.URL(pageURL)
			if u != nil && r.IsLocal() && u.Host != pageURL.Host {
				t.Errorf("%q leads to %s", r.Target, u)
			}
		}
	})
}
