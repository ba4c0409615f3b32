package e2e

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/cookiejar"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// sitePort replaces the guide's port, on which the proxies listen in the same network namespace.
const sitePort = "8082"

var (
	sitePages  = []string{"/", "/products", "/cart", "/pricing", "/about", "/help"}
	siteScript = regexp.MustCompile(`src="(/assets/app\.(.+)\.js)"`)
)

// serveSite serves a website from each running pod. Its script has the image's tag in its name, as
// a bundler's has a hash. Words in the tag select faults, and strict checks the Host header.
func (a app) serveSite() {
	listener, err := net.Listen("tcp", ":"+sitePort)
	a.check(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ip := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr).IP.String()
		pods := a.kubelet.pods.List()
		at := slices.IndexFunc(pods, func(p any) bool { return p.(*corev1.Pod).Status.PodIP == ip })
		if at < 0 {
			panic(http.ErrAbortHandler) // the pod has stopped
		}
		respondAsSite(w, r, tagOf(pods[at].(*corev1.Pod)))
	})}
	go func() { _ = server.Serve(listener) }()
	a.Cleanup(func() { _ = server.Close() })
}

func respondAsSite(w http.ResponseWriter, r *http.Request, tag string) {
	switch path := r.URL.Path; {
	case strings.Contains(tag, "strict") && !strings.HasSuffix(r.Host, ".example.com"):
		w.WriteHeader(http.StatusBadRequest)
	case strings.Contains(tag, "error") && path == "/pricing":
		w.WriteHeader(http.StatusInternalServerError)
	case strings.Contains(tag, "noscript") && path == "/pricing":
		writePage(w, path, "missing")
	case slices.Contains(sitePages, path):
		writePage(w, path, tag)
	case path == "/assets/app."+tag+".js":
		w.Header().Set("Content-Type", "text/javascript")
		_, _ = io.WriteString(w, strings.Repeat("console.log(1);\n", 200))
	default:
		http.NotFound(w, r)
	}
}

func writePage(w io.Writer, path, script string) {
	_, _ = fmt.Fprintf(w, `<!doctype html><script src="/assets/app.%s.js"></script><h1>The page %s</h1>`, script, path)
	for _, link := range sitePages {
		_, _ = fmt.Fprintf(w, `<a href="%s">%[1]s</a>`, link)
	}
}

// A siteVisitor has its own address and cookies, and no cache.
type siteVisitor struct {
	client *http.Client
	site   string
}

func (a app) newVisitor(n int) siteVisitor {
	jar, err := cookiejar.New(nil)
	a.check(err)
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(n+1))}}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return dialer.DialContext(ctx, network, strings.TrimPrefix(traefikURL, "http://"))
	}}
	return siteVisitor{&http.Client{Jar: jar, Transport: transport, Timeout: visitor.Timeout}, "http://" + a.name + ".example.com"}
}

func (v siteVisitor) get(path, fetchMode string) (body []byte, compressed bool, err error) {
	req, err := http.NewRequest(http.MethodGet, v.site+path, nil)
	if err != nil {
		return nil, false, err
	}
	req.Header.Set("Sec-Fetch-Mode", fetchMode)
	resp, err := v.client.Do(req)
	if err != nil {
		return nil, false, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return nil, false, fmt.Errorf("%s: %s", path, resp.Status)
	}
	body, err = io.ReadAll(resp.Body)
	return body, resp.Uncompressed, err
}

const brokenView = "broken"

// view loads a page and its script, and returns their tag or brokenView.
func (v siteVisitor) view(path string) string {
	page, _, err := v.get(path, "navigate")
	script := siteScript.FindStringSubmatch(string(page))
	if err != nil || script == nil {
		return brokenView
	}
	time.Sleep(50 * time.Millisecond) // a round trip
	if _, _, err := v.get(script[1], "no-cors"); err != nil {
		return brokenView
	}
	return script[2]
}

// browse waits until v1 is routed, and then counts the results of ten views a second by 250 visitors.
func (a app) browse() *traffic {
	a.Helper()
	visitors := make([]siteVisitor, 250)
	for i := range visitors {
		visitors[i] = a.newVisitor(i)
	}
	a.await("the route", func() (bool, any) {
		return !slices.ContainsFunc(visitors[:12], func(v siteVisitor) bool { return v.view("/") != "v1" }), nil
	})
	return a.repeat(10, func(i int) string {
		random := rand.New(rand.NewPCG(uint64(i), 1))
		return visitors[random.IntN(len(visitors))].view(sitePages[random.IntN(len(sitePages))])
	})
}
