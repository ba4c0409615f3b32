package classify

import (
	"net/http"
	"net/url"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestKindOfRedirect(t *testing.T) {
	for _, c := range []struct {
		from, location string
		want           donav1.RedirectKind
	}{
		{"/pricing", "/plans", WithinSite},
		{"/pricing", "https://EXAMPLE.com:443/plans", WithinSite},
		{"/?p=1", "/?page_id=7", WithinSite},
		{"/login", "/login?_rsc=1", WithinSite},
		{"/signin", "/login", WithinSite},
		{"/cart", "/login?next=/cart", ToEntryPage},
		{"/cart", "//other.example.com/cart", ToOtherSite},
		{"/signin", "http://localhost:3000/", ToLocalhost},
		{"/cart?a=1", "/cart?a=1", ToItself},
		{"/login?next=/", "/login?next=%2Flogin%3Fnext%3D%2F", ToItself},
	} {
		from, err := url.Parse("https://example.com" + c.from)
		if err != nil {
			t.Fatal(err)
		}
		to := RedirectTarget(from, &http.Response{StatusCode: http.StatusFound, Header: http.Header{"Location": {c.location}}})
		if got := KindOfRedirect(from, to, true); got != c.want {
			t.Errorf("%s to %s: got %s, want %s", c.from, c.location, got, c.want)
		}
		if KindOfRedirect(from, to, false) == ToItself {
			t.Errorf("a form that returns to %s is no loop", c.location)
		}
	}
}

func TestQueriesOfOnePage(t *testing.T) {
	pages := [][]string{
		{"", "_rsc=a", "utm_source=mail&_=1767139200000", "1767139200000"},
		{"p=3", "p=4&utm_medium=a"},
		{"page_id=7"},
		{"id=start&do=edit", "do=edit&id=start"},
		{"id=start&do=show"},
		{"rest_route=/wp/v2/posts/1", "rest_route=%2Fwp%2Fv2%2Fposts%2F2&_locale=user"},
		{"user=a@example.com", "user=b%40example.org"},
	}
	seen := map[uint32]bool{}
	for _, queries := range pages {
		want := Query(queries[0])
		if seen[want] {
			t.Errorf("%q has the hash of another page", queries[0])
		}
		seen[want] = true
		for _, query := range queries {
			if Query(query) != want {
				t.Errorf("%q and %q are different pages", query, queries[0])
			}
		}
	}
}

func TestAssetProblem(t *testing.T) {
	for _, c := range []struct {
		kind                     AssetKind
		mediaType, options, body string
		works                    bool
	}{
		{Script, "text/html; charset=utf-8", "", "window.env = {}", true},
		{Script, "text/html", "", "\ufeff\n<!doctype html>", false},
		{Script, "text/html", "nosniff", "window.env = {}", false},
		{Script, "text/plain", "", "a()", true},
		{Script, "text/plain", "NoSniff, nosniff", "a()", false},
		{Script, "Application/JavaScript", "nosniff", "a()", true},
		{Module, "text/plain", "", "a()", false},
		{StyleSheet, "text/html", "", "a {}", false},
		{StyleSheet, "", "", "a {}", true},
	} {
		header := http.Header{"Content-Type": {c.mediaType}, "X-Content-Type-Options": {c.options}}
		if problem := AssetProblem(c.kind, header, []byte(c.body)); (problem == "") != c.works {
			t.Errorf("%+v: got %q", c, problem)
		}
	}
}
