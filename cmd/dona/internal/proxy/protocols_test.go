//go:build unix

package proxy_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"strconv"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// application is the backend of the protocol tests.
func application(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/headers":
		w.Header().Set("Connection", "X-Private")
		w.Header().Set("X-Private", "1")
		w.Header()["Set-Cookie"] = []string{"a=1", "b=2"}
		fmt.Fprint(w, r.Host, r.RequestURI)
		for _, name := range strings.Fields("Via X-Forwarded-For X-Forwarded-Proto X-Twice User-Agent Proxy-Authorization") {
			fmt.Fprint(w, "|", strings.Join(r.Header.Values(name), "+"))
		}
	case "/body":
		body, err := io.ReadAll(r.Body)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		_, _ = w.Write(body)
	case "/trailers":
		w.Header().Set("Link", "</a.css>")
		w.WriteHeader(http.StatusEarlyHints)
		clear(w.Header())
		w.Header().Set("Trailer", "X-Sum")
		fmt.Fprint(w, "ok")
		w.Header().Set("X-Sum", "1")
		if r.URL.RawQuery == "more" {
			w.Header().Set(http.TrailerPrefix+"X-Late", "2")
		}
	case "/a|b/c", "/x|/../admin", "/é/":
		fmt.Fprint(w, r.RequestURI)
	case "/request-trailers":
		body, _ := io.ReadAll(r.Body)
		fmt.Fprint(w, string(body), r.Trailer)
	case "/slow":
		w.Header().Set("Content-Length", "8000")
		fmt.Fprint(w, r.URL.RawQuery)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	case "/hang":
		<-r.Context().Done()
	case "/cut":
		fmt.Fprint(w, "partial")
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	case "/echo", "/events":
		streams(nil)(w, r)
	default:
		status, _ := strconv.Atoi(r.URL.Path[1:])
		w.WriteHeader(status)
		fmt.Fprint(w, "text")
	}
}

// protocol is one way for a client to reach the proxy.
type protocol struct {
	*process
	name, via string
	tls       *tls.Config
}

func TestProtocols(t *testing.T) {
	c, plain := proxyTo(t, application, "--no-via=false", "--max-body-bytes", "300000")
	dir := t.TempDir()
	config, _ := certificates(t, dir)
	secure := c.proxy("--service", "web", "--no-via=false", "--max-body-bytes", "300000", "--tls-cert", dir+"/cert.pem", "--tls-key", dir+"/key.pem")
	for _, p := range []protocol{{plain, "http1", "1.1", nil}, {plain, "h2c", "2", nil}, {secure, "https", "1.1", config}, {secure, "h2", "2", config}} {
		t.Run(p.name, p.testExchanges)
		if p.via == "1.1" {
			t.Run(p.name+" framing", p.testFraming)
			t.Run(p.name+" half-close", p.testHalfClose)
		}
	}
}

func (p protocol) scheme() string {
	if p.tls != nil {
		return "https"
	}
	return "http"
}

func (p protocol) testExchanges(t *testing.T) {
	transport := &http.Transport{TLSClientConfig: p.tls.Clone(), Protocols: &http.Protocols{}}
	transport.Protocols.SetHTTP1(p.via == "1.1")
	transport.Protocols.SetHTTP2(p.name == "h2")
	transport.Protocols.SetUnencryptedHTTP2(p.name == "h2c")
	defer transport.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(t.Context(), systest.Patience)
	defer cancel()
	var hints string
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{Got1xxResponse: func(status int, h textproto.MIMEHeader) error {
		hints += fmt.Sprint(status, h["Link"])
		return nil
	}})
	call := func(method, path string, body io.Reader) *http.Response {
		t.Helper()
		req, err := http.NewRequestWithContext(ctx, method, p.scheme()+"://"+p.Listen+path, body)
		systest.Must(t, err)
		req.Host, req.Header = "shop.test", http.Header{"Via": {"1.1 cdn"}, "X-Twice": {"a", "b"}, "User-Agent": nil, "X-Forwarded-For": {"192.0.2.7"}, "Proxy-Authorization": {"secret"}}
		if strings.Contains(path, "|") {
			req.URL.Opaque = path // or the client would escape it
		} else if path == "/request-trailers" {
			req.Trailer = http.Header{"X-S": {"1"}, "X-Forwarded-For": {"192.0.2.7"}}
		}
		resp, err := transport.RoundTrip(req)
		systest.Must(t, err)
		return resp
	}
	//nolint:bodyclose // summary closes it
	fetch := func(method, path string, body io.Reader) (*http.Response, string) {
		t.Helper()
		resp := call(method, path, body)
		return resp, summary(resp, nil)
	}

	resp, got := fetch("GET", "/headers?a;%zz", nil)
	equal(t, "request headers", got, "200 shop.test/headers?a;%zz|1.1 cdn, "+p.via+" dona|127.0.0.1|"+p.scheme()+"|a+b||")
	equal(t, "response headers", fmt.Sprint(resp.Header["Set-Cookie"], resp.Header["X-Private"], len(resp.Header["Date"])), "[a=1 b=2] [] 1")
	for _, path := range []string{"/a|b%2Fc", "/x|/%2e%2e%2Fadmin"} {
		_, got = fetch("GET", path, nil)
		equal(t, "path", got, "200 "+strings.ReplaceAll(path, "|", "%7C"))
	}
	bodies := []io.Reader{io.MultiReader(strings.NewReader("ab"))}
	if p.via == "2" {
		bodies = append(bodies, strings.NewReader("ab")) // HTTP/2 allows trailers with a length
	}
	for _, body := range bodies {
		_, got = fetch("POST", "/request-trailers", body)
		equal(t, "request trailers", got, "200 abmap[X-S:[1]]")
	}
	for _, start := range []string{"", "one"} {
		resp = call("GET", "/slow?"+start, nil)
		expect(t, resp.Body, start)
		systest.Must(t, resp.Body.Close())
	}
	resp, got = fetch("HEAD", "/200", nil)
	equal(t, "HEAD", fmt.Sprint(got, resp.ContentLength), "200 4")
	for status, want := range map[string]string{"/204": "204 ", "/304": "304 ", "/404": "404 text", "/599": "599 text"} {
		_, got = fetch("GET", status, nil)
		equal(t, "status", got, want)
	}
	for _, size := range []int{1, 4096, 300000} {
		text := strings.Repeat("0123456789", size/10+1)[:size]
		for _, body := range []io.Reader{strings.NewReader(text), io.MultiReader(strings.NewReader(text))} {
			resp, got = fetch("POST", "/body", body)
			equal(t, fmt.Sprintf("echo of %d bytes from a %T", size, body), got == "200 "+text && !resp.Close, true)
		}
	}
	endless, more := io.Pipe()
	go func() { _, _ = more.Write(make([]byte, 300001)) }() // fails if the transport has closed it
	_, got = fetch("POST", "/body", endless)
	systest.Must(t, more.Close())
	equal(t, "large upload", got, "413 request body too large\n")
	for query, want := range map[string]string{"": "map[X-Sum:[1]]", "more": "map[X-Late:[2] X-Sum:[1]]"} {
		hints = ""
		resp, got = fetch("GET", "/trailers?"+query, nil)
		equal(t, "early hints", fmt.Sprint(hints, resp.Header["Link"], got), "103 [</a.css>][]200 ok")
		equal(t, "trailers", fmt.Sprint(resp.Trailer), want)
	}
	_, got = fetch("GET", "/cut", nil)
	equal(t, "a cut response looks complete", strings.HasPrefix(got, "200"), false)

	body, upload := io.Pipe()
	resp = call("POST", "/echo", body)
	ping(t, upload, resp.Body)
	ping(t, upload, resp.Body)
	systest.Must(t, upload.Close())
	equal(t, "end of the echo", summary(resp, nil), "200 ")

	resp = call("GET", "/events", nil)
	expect(t, resp.Body, "data: 1\n\n")
	p.awaitMetric("requests_in_flight 1")
	systest.Must(t, resp.Body.Close())
	p.awaitMetric("requests_in_flight 0")
}

// exchange sends text and summarizes all responses until the proxy closes the connection.
func (p protocol) exchange(t *testing.T, text string) (responses string) {
	var conn net.Conn = p.send("")
	defer func() { _ = conn.Close() }()
	if p.tls != nil {
		conn = tls.Client(conn, p.tls)
	}
	_, err := io.WriteString(conn, text)
	systest.Must(t, err)
	for r := bufio.NewReader(conn); ; {
		if _, err := r.Peek(1); err != nil {
			equal(t, "end of the connection", err, io.EOF)
			return responses
		}
		responses += summary(http.ReadResponse(r, nil)) + ";" //nolint:bodyclose // summary closes it
	}
}

func (p protocol) testHalfClose(t *testing.T) {
	const line = `"path":"/hang","status":499`
	for _, version := range []string{"1.1", "1.0"} { // net/http serves the latter
		logged, tcp := strings.Count(readFile(p.accessLog), line), p.send("")
		var conn net.Conn = tcp
		if p.tls != nil {
			conn = tls.Client(tcp, p.tls)
		}
		_, err := io.WriteString(conn, "GET /hang HTTP/"+version+"\r\nHost: a\r\n\r\n")
		systest.Must(t, err)
		systest.Must(t, tcp.CloseWrite())
		got, err := io.ReadAll(conn)
		equal(t, "response", fmt.Sprint(string(got), err), "<nil>")
		systest.Until(t, "the log", func() bool { return strings.Count(readFile(p.accessLog), line) > logged })
	}
}

func (p protocol) testFraming(t *testing.T) {
	const post = "POST /body HTTP/1.1\r\nHost: a\r\n"
	const first, last = post + "Content-Length: 1\r\n\r\n1", post + "Connection: close\r\nContent-Length: 1\r\n\r\n3"
	for _, c := range []struct{ name, request, want string }{
		{"chunks", post + "Transfer-Encoding: chunked\r\n\r\n1;x\r\n2\r\n0\r\nA: b\r\n\r\n", "200 2;200 3;"},
		{"non-ASCII path", "GET /é%2F HTTP/1.1\r\nHost: a\r\n\r\n", "200 /%C3%A9%2F;200 3;"},
		{"bare LF", "POST /body HTTP/1.1\nHost: a\nContent-Length: 1\n\n2", "200 2;200 3;"},
		{"folded header", post + "A: b\r\n c\r\nContent-Length: 1\r\n\r\n2", "200 2;200 3;"},
		{"repeated length", post + "Content-Length: 1\r\nContent-Length: 1\r\n\r\n2", "200 2;200 3;"},
		{"absolute target", "GET http://b/headers HTTP/1.1\r\nHost: a\r\n\r\n", "200 b/headers|1.1 dona|127.0.0.1|" + p.scheme() + "|||;200 3;"},
		{"HTTP/1.0", "POST /body HTTP/1.0\r\nConnection: keep-alive\r\nContent-Length: 1\r\n\r\n2", "200 2;200 3;"},
		{"large header", post + "A: " + strings.Repeat("a", 60<<10) + "\r\n\r\n", "200 ;200 3;"},
		{"accepted Expect", post + "Expect: 100-continue\r\nContent-Length: 1\r\n\r\n2", "100 ;200 2;200 3;"},
		{"length and chunks", post + "Content-Length: 4\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n2\r\n0\r\n\r\n", "200 2;"},
		{"different lengths", post + "Content-Length: 1\r\nContent-Length: 2\r\n\r\n2", "400 400 Bad Request;"},
		{"invalid chunk", post + "Transfer-Encoding: chunked\r\n\r\n1\n2\r\n0\r\n\r\n", "400 invalid request\n;"},
		{"oversized header", post + "A: " + strings.Repeat("a", 80<<10) + "\r\n\r\n", "431 431 Request Header Fields Too Large;"},
		{"unread body", post + "Content-Length: 300001\r\n\r\n", "413 request body too large\n;"},
	} {
		equal(t, c.name, p.exchange(t, first+c.request+last), "200 1;"+c.want)
	}
}

func TestShutdownServesRequestsOnTheirWay(t *testing.T) {
	const get = "GET / HTTP/1.1\r\nHost: a\r\n\r\n"
	c := startCluster(t, nil)
	c.register("web", "v1", backend(t, nil, respond("ok")))
	c.env = []string{patient}
	p := c.proxy("--service", "web", "--shutdown-timeout", "5m", "--client-timeout", "1h")
	idle := p.send(get)
	equal(t, "first request", receive(idle), "200 ok")
	silent := map[string]*net.TCPConn{get: p.send(""), "GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n": p.send("")}
	p.awaitMetric("connections 3")
	p.terminate()
	systest.Until(t, "the listener to close", func() bool {
		conn, err := net.Dial("tcp", p.Listen)
		return err != nil || conn.Close() != nil
	})
	for request, conn := range silent {
		_, err := io.WriteString(conn, request)
		systest.Must(t, err)
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		systest.Must(t, err)
		equal(t, request, fmt.Sprint(summary(resp, nil), resp.Close), "200 oktrue")
	}
	_, err := idle.Read(make([]byte, 1))
	equal(t, "idle connection", err, io.EOF)
	p.wait()
}
