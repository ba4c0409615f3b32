package source

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/pool/poolconfig"
)

// Each edit keeps the size and the mtime, and the server sends no ETag.
func TestUnchangedListsAreRecognized(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		template, text, old, next string
		laterDiffers              bool
	}{
		"password":        {text: "u:one@h:1\nh:2\n", old: "one", next: "two"},
		"template":        {template: "{port} {host} {password} {username}", text: "1 h one u\n", old: "one", next: "two"},
		"notes":           {text: "192.0.2.1:80:US:elite\n192.0.2.2:80:DE:elite\n", old: "US", next: "FR"},
		"label":           {text: "h,1,US,2031-01-01T00:00:00Z\n", template: "{host},{port},{label.country},{expires}", old: "US", next: "FR"},
		"expiry":          {text: `[{"host": "h", "port": 1, "expires": "2031-01-01T00:00:00Z"}]`, old: "2031", next: "2032"},
		"expired":         {text: `["g:1", {"host": "h", "port": 1, "expires": "2030-01-01T00:30:00Z"}]`, old: "g:1", next: "g:2", laterDiffers: true},
		"relative expiry": {text: `[{"host": "h", "port": 1, "ttl": 7200}]`, old: "7200", next: "7300", laterDiffers: true},
	} {
		for _, kind := range []poolconfig.Source{{Type: poolconfig.File}, {Type: poolconfig.HTTP}} {
			t.Run(name+"/"+string(kind.Type), func(t *testing.T) {
				dir := t.TempDir()
				path := filepath.Join(dir, "list")
				server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					text, _ := os.ReadFile(path)
					_, _ = w.Write(text)
				}))
				defer server.Close()
				r := newReader(poolconfig.Source{Type: kind.Type, Path: "list", URL: server.URL, Template: c.template}, dir)
				defer r.client.CloseIdleConnections()
				read := func(text string, at time.Time) *List {
					t.Helper()
					if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
						t.Fatal(err)
					}
					if err := os.Chtimes(path, now, now); err != nil {
						t.Fatal(err)
					}
					list, err := r.read(t.Context(), at)
					if err != nil || !list.Read.Equal(at) {
						t.Fatalf("read %v: %v", list, err)
					}
					return list
				}
				first := read(c.text, now)
				if !read(c.text, now).SameEntries(first) {
					t.Error("the same text counts as a change")
				}
				edited := strings.Replace(c.text, c.old, c.next, 1)
				second := read(edited, now)
				if second.SameEntries(first) {
					t.Error("the edit was not noticed")
				}
				if differs := !read(edited, now.Add(time.Hour)).SameEntries(second); differs != c.laterDiffers {
					t.Errorf("an hour later, the list differs: %v", differs)
				}
			})
		}
	}
}

func TestUnchangedTextIsNotParsed(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "list"), []byte(strings.Repeat("u:p@h:1\n", 1000)), 0o600); err != nil {
		t.Fatal(err)
	}
	r := newReader(poolconfig.Source{Type: poolconfig.File, Path: "list"}, dir)
	if n := testing.AllocsPerRun(1, func() { _, _ = r.read(t.Context(), time.Now()) }); n > 100 || r.last == nil {
		t.Errorf("reading 1,000 lines again took %.0f allocations", n)
	}
}
