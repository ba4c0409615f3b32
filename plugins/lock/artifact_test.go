package lock

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"
)

func TestUnpackRejectsBadArchives(t *testing.T) {
	link := func(name, to string) *tar.Header {
		return &tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: to}
	}
	many := make([]*tar.Header, maxArchiveEntries+1)
	for i := range many {
		many[i] = &tar.Header{Typeflag: tar.TypeDir, Name: "d/"}
	}
	for _, tc := range []struct {
		want    string
		entries []*tar.Header
	}{
		{"", []*tar.Header{{Name: "./lib/run"}, link("run", "lib/run")}},
		{"outside the directory", []*tar.Header{{Name: "../escaped"}}},
		{"outside the directory", []*tar.Header{{Name: "/" + t.TempDir() + "/escaped"}}},
		{"must point to a file inside", []*tar.Header{{Name: "run"}, link("up", "..")}},
		{"escapes", []*tar.Header{link("up", ".."), {Name: "up/escaped"}}},
		{"not a regular file", []*tar.Header{{Typeflag: tar.TypeLink, Name: "run", Linkname: "../artifact"}}},
		{"not a regular file", []*tar.Header{{Typeflag: tar.TypeFifo, Name: "run"}}},
		{"exists", []*tar.Header{{Name: "run"}, {Name: "run"}}},
		{"expands to more", []*tar.Header{{Name: "run", Size: MaxArtifactSize + 1}}},
		{"expands to more", many},
		{"unexpected EOF", []*tar.Header{{Name: "run", Size: 10}}},
		{"no file named run", []*tar.Header{{Name: "other"}}},
	} {
		var data bytes.Buffer
		zipped, dir := gzip.NewWriter(&data), t.TempDir()
		archive := tar.NewWriter(zipped)
		for _, h := range tc.entries {
			must(t, archive.WriteHeader(h))
		}
		must(t, zipped.Close())
		must(t, os.WriteFile(dir+"/artifact", data.Bytes(), 0o600))
		wantError(t, tc.entries[0].Name, Unpack(dir+"/artifact", dir+"/out", "run"), tc.want)
		if entries, _ := os.ReadDir(dir); len(entries) != 2 {
			t.Errorf("%s: files outside the directory: %v", tc.want, entries)
		}
	}
}

func TestPackIsReproducible(t *testing.T) {
	dir, out := t.TempDir(), t.TempDir()
	must(t, os.Mkdir(dir+"/lib", 0o755))
	must(t, os.WriteFile(dir+"/lib/tool", []byte("#!/bin/sh\n"), 0o755))
	must(t, os.Symlink("lib/tool", dir+"/run"))
	var first, second bytes.Buffer
	must(t, Pack(dir, &first))
	must(t, os.Chtimes(dir+"/lib/tool", time.Time{}, time.Unix(1, 0)))
	must(t, Pack(dir, &second))
	must(t, os.WriteFile(out+"/artifact", first.Bytes(), 0o600))
	must(t, Unpack(out+"/artifact", out+"/files", "run"))
	if platform, err := ProgramPlatform(out + "/files/run"); platform != AnyPlatform || !bytes.Equal(first.Bytes(), second.Bytes()) {
		t.Errorf("platform %q, %v; or the archives differ", platform, err)
	}
}

func TestDownload(t *testing.T) {
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/short":
			w.Header().Set("Content-Length", "10")
		case "/huge":
			w.Header().Set("Content-Length", "1000000000000")
		case "/stream":
			w.(http.Flusher).Flush()
			_, _ = w.Write(make([]byte, 100))
		case "/plain":
			http.Redirect(w, r, plain.URL, http.StatusFound)
		case "/gone":
			w.WriteHeader(http.StatusGone)
		}
		_, _ = io.WriteString(w, "12345")
	}))
	defer server.Close()
	wantError(t, "an unknown CA", Download(t.Context(), server.URL, 10, io.Discard), "certificate")
	defer func(original http.RoundTripper) { http.DefaultTransport = original }(http.DefaultTransport)
	http.DefaultTransport = server.Client().Transport
	for path, want := range map[string]string{"/": "", "/short": "truncated after 5", "/huge": "exceeds", "/stream": "exceeds", "/plain": "not HTTPS", "/gone": "status 410"} {
		wantError(t, path, Download(t.Context(), server.URL+path, 10, io.Discard), want)
	}
}
