// Package ui serves the web console's static files, for the host and for "dona ui".
// The source is in host/console, and "make ui" builds it into dist/.
package ui

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"regexp"
	"strings"
	"sync"
	"time"
)

// Path is the URL path of the console.
const Path = "/ui/"

// contentPolicy allows only the console's own files, and makes the browser reject any
// attempt to parse a string as HTML.
const contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; " +
	"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " +
	"require-trusted-types-for 'script'; trusted-types 'none'"

var (
	//go:embed dist
	dist embed.FS
	//go:embed methods.txt
	methods string
)

// contentTypes is explicit because the system's MIME table can be wrong, and with
// nosniff the browser would then not run the script.
var contentTypes = map[string]string{
	".html":  "text/html; charset=utf-8",
	".js":    "text/javascript; charset=utf-8",
	".css":   "text/css; charset=utf-8",
	".txt":   "text/plain; charset=utf-8",
	".svg":   "image/svg+xml",
	".woff2": "font/woff2",
}

var acceptsGzip = regexp.MustCompile(`\bgzip\s*(,|$|;\s*q=(1|0\.0*[1-9]))`)

// Methods returns the full names of the RPCs that the console calls.
func Methods() []string { return strings.Fields(methods) }

// Mount serves the console at Path and redirects the root to it. The files contain no
// data, so they require no credential.
func Mount(mux *http.ServeMux) {
	mux.Handle("GET /{$}", http.RedirectHandler(Path, http.StatusFound))
	mux.Handle("GET "+Path+"{$}", serveFile("dist/index.html"))
	names, _ := fs.Glob(dist, "dist/*") // the pattern is valid
	for _, name := range names {
		mux.Handle("GET "+Path+path.Base(name), serveFile(name))
	}
}

type asset struct {
	plain, gzipped []byte
	etag           string
}

func loadAsset(name string) asset {
	plain, _ := dist.ReadFile(name) // embedded
	var gzipped bytes.Buffer
	w := gzip.NewWriter(&gzipped)
	_, _ = w.Write(plain)
	_ = w.Close()
	return asset{plain, gzipped.Bytes(), fmt.Sprintf(`W/"%x"`, sha256.Sum256(plain))}
}

func serveFile(name string) http.HandlerFunc {
	load := sync.OnceValue(func() asset { return loadAsset(name) })
	return func(w http.ResponseWriter, r *http.Request) {
		file, h := load(), w.Header()
		h.Set("Content-Type", contentTypes[path.Ext(name)])
		h.Set("Content-Security-Policy", contentPolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "same-origin")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Cache-Control", "no-cache")
		h.Set("ETag", file.etag)
		h.Set("Vary", "Accept-Encoding")
		body := file.plain
		if acceptsGzip.MatchString(r.Header.Get("Accept-Encoding")) {
			h.Set("Content-Encoding", "gzip")
			body = file.gzipped
		}
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(body))
	}
}
