package egress

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os/exec"
	"sync/atomic"
	"time"

	"golang.org/x/net/websocket"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// pageAssets is the number of scripts, style sheets and images on /page.
const pageAssets = 12

// site is the target behind one proxy.
type site struct {
	upstream    string
	exitIP      string // reported as the client's address
	http, https string // listen addresses

	echoes, inFlight atomic.Int64 // requests for /echo
	pages            atomic.Int64
	finishDownloads  chan struct{}
}

func (p *pool) startSite(upstream, exitIP string) *site {
	s := &site{upstream: upstream, exitIP: exitIP, finishDownloads: make(chan struct{})}
	silent := log.New(io.Discard, "", 0) // killed proxies cause errors
	mux := http.NewServeMux()
	mux.Handle("/{$}", static("text/plain", exitIP))
	mux.HandleFunc("/echo", s.echo)
	mux.HandleFunc("/download", s.download)
	mux.HandleFunc("/page", s.page)
	mux.Handle("/script/", static("text/javascript", "loaded++"))
	mux.Handle("/style/", static("text/css", "body {margin: 0}"))
	mux.Handle("/image/", static("image/svg+xml", `<svg xmlns="http://www.w3.org/2000/svg" width="1" height="1"/>`))
	mux.Handle("/socket", websocket.Handler(func(c *websocket.Conn) { _, _ = io.Copy(c, c) })) // the client checks the echo
	if git, err := exec.LookPath("git"); err == nil {
		mux.Handle("/git/", &cgi.Handler{
			Path: git, Args: []string{"http-backend"}, Root: "/git", Dir: "/", Stderr: io.Discard, Logger: silent,
			Env: []string{"GIT_PROJECT_ROOT=" + p.Path("git"), "GIT_HTTP_EXPORT_ALL=1", "REMOTE_USER=a"},
		})
	}
	secure := httptest.NewUnstartedServer(mux)
	secure.Config.ErrorLog, secure.TLS = silent, &tls.Config{Certificates: []tls.Certificate{p.siteCert.Certificate}}
	secure.StartTLS()
	p.t.Cleanup(secure.Close)
	s.http, s.https = systest.Serve(p.t, mux.ServeHTTP), secure.Listener.Addr().String()
	return s
}

func static(contentType, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", contentType)
		fmt.Fprint(w, body)
	}
}

// echo describes the request, after the delay in its query.
func (s *site) echo(w http.ResponseWriter, r *http.Request) {
	s.echoes.Add(1)
	s.inFlight.Add(1)
	defer s.inFlight.Add(-1)
	body, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if delay, err := time.ParseDuration(r.FormValue("delay")); err == nil && backoff.Sleep(r.Context(), delay) != nil {
		return
	}
	fmt.Fprint(w, describeRequest(s.upstream, r.Method, r.TLS != nil, string(body), r.Header.Get("Proxy-Authorization")))
}

func describeRequest(upstream, method string, secure bool, body, login string) string {
	return fmt.Sprintf("upstream=%s method=%s tls=%t bytes=%d sha256=%x login=%s", upstream, method, secure, len(body), sha256.Sum256([]byte(body)), login)
}

// download streams dots until finishDownloads is closed, and then writes "done".
func (s *site) download(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Exit-Ip", s.exitIP)
	for tick := time.Tick(100 * time.Millisecond); ; {
		fmt.Fprint(w, ".")
		if http.NewResponseController(w).Flush() != nil {
			return
		}
		select {
		case <-tick:
		case <-s.finishDownloads:
			fmt.Fprint(w, "done")
			return
		}
	}
}

// page serves a document that counts its assets in the variable "loaded".
func (s *site) page(w http.ResponseWriter, _ *http.Request) {
	s.pages.Add(1)
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	fmt.Fprint(w, "<!doctype html><title>page</title><script>var loaded = 0</script>")
	for n := range pageAssets / 3 {
		fmt.Fprintf(w, `
<script src=/script/%[1]d></script>
<link rel=stylesheet href=/style/%[1]d onload=loaded++>
<img src=/image/%[1]d onload=loaded++>`, n)
	}
}
