package ingress

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestPagesThatAreRemembered(t *testing.T) {
	const json, html = "application/json", "text/html"
	for _, c := range []struct{ target, mediaType, want string }{
		{"/about", html, "/about"},
		{"/README.md", "text/markdown; charset=utf-8", "/README.md"},
		{"/README.md", "", "/README.md"},
		{"/part?_=1767139200000", html, "/part"},
		{"/api/files?content=1&1767139200000", json, "/api/files"},
		{"/search?q=shoes", html, ""},
		{"/api/import?dry_run=1", json, ""},
		{"/api/items?pageSize=10", json, ""},
		{"/api/items?token=a", json, ""},
		{"/api/items?t=1767139200000", json, ""},
		{"/.env", html, ""},
		{"/.git/config", html, ""},
		{"/backup", "application/zip", ""},
	} {
		req := httptest.NewRequest(http.MethodGet, c.target, nil)
		resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {c.mediaType}}}
		got, want := "", c.want
		if isRepeatable(req, nil) {
			got = pageOf(req, resp).GetUrl()
		}
		if want != "" {
			want = "http://example.com" + want
		}
		if got != want {
			t.Errorf("%s as %q: remembered %q, want %q", c.target, c.mediaType, got, want)
		}
	}
}
