package safepath

import (
	"encoding/base64"
	"encoding/hex"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestSafe(t *testing.T) {
	for _, path := range []string{
		"/", "/about", "/orders/1234", "/2026/03/14/a-rather-long-slug-that-describes-the-whole-article", "/api/v1/userProfiles",
		"/index.php", "/wiki/Main_Page", "/produkte/größe", "/jobsite", "/acronyms", "/running",
	} {
		if !Safe(path, []string{"/jobs"}) {
			t.Errorf("%s is not safe", path)
		}
	}
	for _, path := range []string{
		"/logout", "/accounts/log-out/", "/user/signOut", "/wp-cron.php", "/cronjob", "/auth/github/callback", "/oauth2/x",
		"/reset/MQ/set-password", "/l/123456", "/s/3f9a1c7e", "/d/550e8400-e29b-41d4-a716-446655440000", "/u/a@example.com",
		"/posts/7/delete", "/a/../logout", "/metrics", "/jobs", "/JOBS/nightly", "//jobs/", "/jobs.json", "/jobs;x",
		"/" + strings.Repeat("a/", MaxLen),
	} {
		if Safe(path, []string{"/jobs/"}) {
			t.Errorf("%s is safe", path)
		}
	}
}

func TestRandomTokensAreNotSafe(t *testing.T) {
	random := rand.NewChaCha8([32]byte{1})
	for range 2000 {
		token := make([]byte, 16)
		_, _ = random.Read(token) // never fails
		for _, text := range []string{hex.EncodeToString(token), base64.RawURLEncoding.EncodeToString(token)} {
			if Safe("/l/"+text, nil) || SafeQuery("t="+text) {
				t.Errorf("%s is safe", text)
			}
		}
	}
}

func TestSafeQuery(t *testing.T) {
	for query, want := range map[string]bool{
		"": true, "page=2&q=red+shoes": true, "next=/admin/": true, "a=1&1767139200000": true, "_=1767139200000": true,
		"t=1767139200000": false, "_=123456": false,
		"token=a": false, "api_key=a": false, "code=7": false, "do=logout": false, "a=%zz": false, "action=pay": false,
		"controller=Board&action=show": true, "action=show&action=save": false, "action=": false,
	} {
		if SafeQuery(query) != want {
			t.Errorf("SafeQuery(%q) = %t", query, !want)
		}
	}
}

func TestParse(t *testing.T) {
	for text, want := range map[string]string{"/a?b=c#d": "/a?b=c", "https://example.com": "https://example.com/", "http://[::1]:80/a": "http://[::1]:80/a"} {
		if u, err := ParseURL(text); err != nil || u.String() != want {
			t.Errorf("ParseURL(%q) = %v, %v", text, u, err)
		}
	}
	for _, text := range []string{"", "about", "//example.com/a", "ftp://example.com/", "https://u:p@example.com/", "/a b", "/a\r\nX: y", "/" + strings.Repeat("a", MaxURLLen)} {
		if u, err := ParseURL(text); err == nil {
			t.Errorf("ParseURL(%q) = %v", text, u)
		}
	}
	for _, text := range []string{"/jobs/*", "/jobs?a", "https://example.com/jobs", "jobs"} {
		if CheckPrefix(text) == nil {
			t.Errorf("%q is a valid prefix", text)
		}
	}
}
