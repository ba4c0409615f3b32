package ui_test

import (
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/cmd/dona/internal/ui"
)

func TestConsoleFiles(t *testing.T) {
	handler, err := ui.Handler(nil, "key")
	if err != nil {
		t.Fatal(err)
	}
	get := func(path, header, value string, want int) *httptest.ResponseRecorder {
		t.Helper()
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, path, nil)
		r.Header.Set(header, value)
		if handler.ServeHTTP(w, r); w.Code != want {
			t.Fatalf("GET %s with %s: status %d, want %d", path, header, w.Code, want)
		}
		return w
	}
	for path, media := range map[string]string{"/ui/": "text/html", "/ui/app.js": "text/javascript", "/ui/style.css": "text/css"} {
		plain := get(path, "Accept-Encoding", "gzip;q=0", http.StatusOK)
		if h := plain.Header(); !strings.HasPrefix(h.Get("Content-Type"), media) || !strings.HasPrefix(h.Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s: headers %v", path, h)
		}
		reader, err := gzip.NewReader(get(path, "Accept-Encoding", "gzip, br", http.StatusOK).Body)
		if err != nil {
			t.Fatal(err)
		}
		if body, err := io.ReadAll(reader); err != nil || len(body) == 0 || string(body) != plain.Body.String() {
			t.Errorf("%s: the compressed body differs (%v)", path, err)
		}
		get(path, "If-None-Match", plain.Header().Get("ETag"), http.StatusNotModified)
	}
	get("/ui/missing.js", "Accept", "*/*", http.StatusNotFound)
}
