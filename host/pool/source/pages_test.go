package source

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/secret"
)

// vendor returns a reader for an API that requires a token. Its secret is r.dir/token.
func vendor(t *testing.T, settings string, api http.HandlerFunc) *reader {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Token "+planted {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		api(w, r)
	}))
	t.Cleanup(s.Close)
	c, err := poolconfig.Parse("pool.yaml", fmt.Sprintf(`{cluster: {id: c}, upstreams: [{name: u, protocol: http,
  source: {type: http, url: "%s/?k=v", headers: {Authorization: "file:token"}, %s}}]}`, s.URL, settings))
	if err != nil {
		t.Fatal(err)
	}
	if again, err := poolconfig.Parse("rendered", c.Render()); !reflect.DeepEqual(again, c) {
		t.Fatalf("rendering changed the configuration: %v\n%s", err, c.Render())
	}
	r := newReader(c.Upstreams[0].Source, t.TempDir())
	t.Cleanup(r.client.CloseIdleConnections)
	r.secrets = secret.NewResolver(r.dir, nil)
	setToken(t, r, "\ufeffToken "+planted+"\r\n")
	return r
}

func setToken(t *testing.T, r *reader, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(r.dir, "token"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestPagination(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the token reached another origin") }))
	defer other.Close()
	const all = "http://h:1 http://h:2"
	type pages map[string]string // bodies by query, after k=v
	for name, c := range map[string]struct {
		pagination string
		pages      pages
		want       string // after !, part of the error
	}{
		"link":                {"", pages{"": `{"count":2,"next":"SELF?p=2","d":["h:1"]}`, "p=2": `{"count":2,"next":null,"d":["h:2"]}`}, all},
		"link path":           {"next: m.n", pages{"": `{"m":{"n":"?p=2"},"d":["h:1"]}`, "p=2": `{"d":["h:2","bad"]}`}, all + " -3"},
		"cursor":              {"type: cursor, next: c, param: after", pages{"": `{"c":"a+b","d":["h:1"]}`, "&after=a%2Bb": `{"c":"","d":["h:2"]}`}, all},
		"page":                {"type: page", pages{"": `["h:1"]`, "&page=2": `["h:2"]`, "&page=3": `[]`}, all},
		"page until 404":      {"type: page", pages{"": "ip,port\nh,1", "&page=2": "ip,port\nh,2"}, all},
		"page repeats":        {"type: page", pages{"": `["h:1"]`, "&page=2": `["h:2"]`, "&page=3": `["h:2"]`}, all},
		"offset":              {"type: offset", pages{"": `["h:1","bad"]`, "&offset=2": `["h:2"]`, "&offset=3": `[]`}, all + " -2"},
		"none":                {"type: none", pages{"": `{"next":"?p=2","d":["h:1"]}`}, "http://h:1"},
		"unconfigured total":  {"", pages{"": `{"total":2,"d":["h:1"]}`}, "!set source.pagination"},
		"unconfigured cursor": {"", pages{"": `{"meta":{"next_cursor":"x"},"d":["h:1"]}`}, "!set source.pagination"},
		"ignored parameter":   {"type: page", pages{"": `{"total":2,"d":["h:1"]}`, "&page=2": `{"total":2,"d":["h:1"]}`}, "!after 1 of 2"},
		"missing page":        {"", pages{"": `{"next":"?p=2","d":["h:1"]}`}, "!page 2: the list server returned status 404"},
		"error with 200":      {"type: page", pages{"": `{"code":0,"d":["h:1"]}`, "&page=2": `{"code":9,"d":[]}`}, "!an error instead"},
		"error object":        {"type: page", pages{"": `["h:1"]`, "&page=2": `{"error":"` + planted + `"}`}, "!no array"},
		"loop":                {"", pages{"": `{"next":"?k=v","d":["h:1"]}`}, "!repeats a page"},
		"other origin":        {"", pages{"": `{"next":"` + other.URL + `","d":["h:1"]}`}, "!another scheme, host or port"},
	} {
		list, err := vendor(t, "pagination: {"+c.pagination+"}", func(w http.ResponseWriter, r *http.Request) {
			body, ok := c.pages[strings.TrimPrefix(r.URL.RawQuery, "k=v")]
			if !ok {
				w.WriteHeader(http.StatusNotFound)
			}
			fmt.Fprint(w, strings.ReplaceAll(body, "SELF", "http://"+r.Host))
		}).read(t.Context(), time.Now())
		message, fails := strings.CutPrefix(c.want, "!")
		if fails && (list != nil || !strings.Contains(fmt.Sprint(err), message)) || !fails && names(list) != c.want || strings.Contains(fmt.Sprint(err), planted) {
			t.Errorf("%s: %s, %v; want %s", name, names(list), err, c.want)
		}
	}
}

func TestLinkHeaderWithRateLimit(t *testing.T) {
	var calls atomic.Int32
	r := vendor(t, "template: 'port/host'", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"same"`)
		switch {
		case r.Header.Get("If-None-Match") != "": // it would hide a change on the second page
			w.WriteHeader(http.StatusNotModified)
		case r.URL.Path == "/":
			w.Header().Set("Link", `</9>; rel="last", </2>; rel="next"`)
			fmt.Fprint(w, "1/h")
		case calls.Add(1) == 1:
			w.Header().Set("Retry-After", "0")
			w.WriteHeader(http.StatusTooManyRequests)
		case r.URL.Path == "/2":
			fmt.Fprint(w, calls.Load(), "/h")
		}
	})
	for _, want := range []string{"http://h:1 http://h:2", "http://h:1 http://h:3"} {
		if list, err := r.read(t.Context(), time.Now()); names(list) != want {
			t.Errorf("%s, %v; want %s", names(list), err, want)
		}
	}
	setToken(t, r, "Token revoked")
	if _, err := r.read(t.Context(), time.Now()); !strings.Contains(fmt.Sprint(err), "401; check the credentials in source.headers") {
		t.Errorf("after the secret changed: %v", err)
	}
}

func TestExpiryAndLabels(t *testing.T) {
	want := time.Date(2030, 1, 1, 2, 0, 0, 0, time.UTC)
	for _, zone := range []string{"Asia/Shanghai", "'+08:00'"} {
		r := vendor(t, "items: data, fields: {label.city: geo.city}, timezone: "+zone, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, `{"data":[{"ip":"h","port":1,"expire_time":"2030-01-01 10:00:00","geo":{"city":"Wuhan"}},"h:2"]}`)
		})
		list, err := r.read(t.Context(), want.Add(-time.Second))
		if err != nil || !list.Entries[0].Expires.Equal(want) || list.Entries[0].Labels()["city"] != "Wuhan" {
			t.Fatalf("%s: %+v, %v", zone, list, err)
		}
		if list, err = r.read(t.Context(), want); names(list) != "http://h:2 -1" {
			t.Errorf("at the expiry: %s, %v", names(list), err)
		}
	}
}
