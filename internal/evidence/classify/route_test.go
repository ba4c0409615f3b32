package classify

import (
	"strings"
	"testing"
)

func TestOf(t *testing.T) {
	for path, want := range map[string]string{
		"":                         "/",
		"/cart/":                   "/cart/",
		"/api/v2/oauth2/getUserId": "/api/v2/oauth2/getUserId",
		"/orders/7/items/12345":    "/orders/*/items/*",
		"/u/kim@example.org":       "/u/*",
		"/reset/c4kpxq-9f86d081884c7d659a2feaa0c55ad015/": "/reset/*/",
		"/d/123e4567-e89b-12d3-a456-426614174000":         "/d/*",
		"/s/aXbYcZQw":               "/s/*",
		"/assets/index-BxKqfa_d.js": "/assets/*.js",
		"/photos/12.png":            "/photos/*.png",
		"/static/site.css":          "/static/site.css",
		"/<b>\x1b\n`'é":             "/%3Cb%3E%1B%0A%60%27%C3%A9",
		strings.Repeat("/abc", 100): strings.Repeat("/abc", 30) + "/*",
	} {
		if got := Route("", path); got != "GET "+want || len(got) > MaxRouteLen {
			t.Errorf("Route(%q) = %q, want GET %s", path, got, want)
		}
	}
}

func TestStaticExtension(t *testing.T) {
	for path, want := range map[string]string{
		"/static/main.3f9a1c7e.js": ".js", "/static/application.css": ".css", "/favicon.ico": ".ico",
		"/orders/123456789": "", "/app.js/edit": "", "/login.php": "",
	} {
		if got := StaticExtension(path); got != want {
			t.Errorf("StaticExtension(%q) = %q, want %q", path, got, want)
		}
	}
}
