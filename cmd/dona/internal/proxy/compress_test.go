//go:build unix

package proxy_test

import (
	"cmp"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

var article = strings.Repeat("<p>Text that is worth compressing.</p>\n", 40)

// serveArticle sets the query's parameters as response headers.
func serveArticle(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/html")
	w.Header().Set("Etag", `"a"`)
	for name, values := range r.URL.Query() {
		w.Header()[name] = values
	}
	switch r.URL.Path {
	case "/":
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(article))
	case "/large":
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(strings.Repeat(article, 2000)))
	case "/short":
		_, _ = io.WriteString(w, "short")
	case "/none":
		w.WriteHeader(http.StatusNoContent)
	default:
		_, _ = io.WriteString(w, article)
		_ = http.NewResponseController(w).Flush()
		w.Header().Set(http.TrailerPrefix+"Server-Timing", "db")
		w.Header().Set(http.TrailerPrefix+"Content-Digest", "sum")
	}
	switch r.URL.Path {
	case "/pause":
		<-r.Context().Done()
	case "/crash":
		panic(http.ErrAbortHandler)
	}
}

// encodingClient leaves responses encoded.
type encodingClient struct {
	t         *testing.T
	address   string
	transport *http.Transport
}

func newEncodingClient(t *testing.T, address string, version int) encodingClient {
	transport := &http.Transport{DisableCompression: true, Protocols: new(http.Protocols)}
	transport.Protocols.SetHTTP1(version == 1)
	transport.Protocols.SetUnencryptedHTTP2(version == 2)
	t.Cleanup(transport.CloseIdleConnections)
	return encodingClient{t, address, transport}
}

// encodedResponse is closed when its test ends.
type encodedResponse struct {
	*http.Response
	t *testing.T
}

// do sends a request such as "GET /", with headers in the form of a query. It accepts gzip by default.
func (c encodingClient) do(line, headers string) encodedResponse {
	method, path, _ := strings.Cut(line, " ")
	req, err := http.NewRequest(method, "http://"+c.address+path, nil)
	systest.Must(c.t, err)
	values, err := url.ParseQuery(headers)
	systest.Must(c.t, err)
	req.Header = http.Header(values)
	req.Header.Set("Accept-Encoding", cmp.Or(values.Get("Accept-Encoding"), "gzip"))
	resp, err := (&http.Client{Transport: c.transport, Timeout: systest.Patience}).Do(req)
	systest.Must(c.t, err)
	c.t.Cleanup(func() { _ = resp.Body.Close() })
	return encodedResponse{resp, c.t}
}

func (r encodedResponse) decoder() io.Reader {
	switch r.Header.Get("Content-Encoding") {
	case "gzip":
		decoder, err := gzip.NewReader(r.Body)
		systest.Must(r.t, err)
		return decoder
	case "zstd":
		decoder, err := zstd.NewReader(r.Body)
		systest.Must(r.t, err)
		r.t.Cleanup(decoder.Close)
		return decoder
	}
	return r.Body
}

func (r encodedResponse) text() string {
	body, err := io.ReadAll(r.decoder())
	systest.Must(r.t, err)
	return string(body)
}

func TestCompression(t *testing.T) {
	_, p := proxyTo(t, serveArticle, "--compress")
	for version := 1; version <= 2; version++ {
		t.Run(fmt.Sprint("HTTP", version), func(t *testing.T) {
			c := newEncodingClient(t, p.Listen, version)
			checkCompressedHeaders(t, c)
			checkCompressedStreams(t, c)
		})
	}
	equal(t, "HTTP/1.0", receive(p.send("GET / HTTP/1.0\r\nHost: a\r\nAccept-Encoding: gzip\r\n\r\n")), "200 "+article)
}

func checkCompressedHeaders(t *testing.T, c encodingClient) {
	const (
		compressed = `200 gzip W/"a-dona" Accept-Encoding`
		plain      = `200  "a" Accept-Encoding`
		untouched  = `200  "a" `
	)
	for _, row := range []struct{ request, headers, want, body string }{
		{"GET /", "", compressed, article},
		{"GET /", "Accept-Encoding=gzip,zstd", `200 zstd W/"a-dona" Accept-Encoding`, article},
		{"GET /", "Accept-Encoding=br", plain, article},
		{"GET /", "Cache-Control=no-transform", plain, article},
		{"GET /large", "Accept-Encoding=gzip,zstd", compressed, strings.Repeat(article, 2000)},
		{"GET /stream", "Accept-Encoding=zstd", plain, article},
		{"GET /short", "", plain, "short"},
		{"GET /none", "", `204  "a" Accept-Encoding`, ""},
		{"HEAD /", "", plain, ""},
		{"GET /?Vary=Cookie&Etag=W/%22b%22", "", `200 gzip W/"b" Cookie, Accept-Encoding`, article},
		{"GET /?Content-Encoding=br", "", `200 br "a" `, article},
		{"GET /?Content-Type=image/png", "", untouched, article},
		{"GET /?Content-Type=text/event-stream", "", untouched, article},
		{"GET /?Content-Type=application/connect%2Bjson", "", untouched, article},
		{"GET /?Cache-Control=public,no-transform", "", untouched, article},
		{"GET /?Repr-Digest=sum", "", untouched, article},
		{"GET /stream?Trailer=Content-Digest", "", untouched, article},

		{"GET /", `If-None-Match="b", W/"a-dona"`, `304  W/"a-dona" `, ""},
		{"GET /", `If-None-Match="a"`, `304  "a" `, ""},
		{"PUT /", `If-Match=W/"a-dona"`, compressed, article},
		{"PUT /", `If-Match=W/"b-dona"`, `412  "a" Accept-Encoding`, ""},
		{"GET /", `Range=bytes=5-&If-Range="a"`, `206  "a" Accept-Encoding`, article[5:]},
		{"GET /", `Range=bytes=5-&If-Range=W/"a-dona"`, plain, article},
		{"GET /", `Range=bytes=5-&If-Match=W/"a-dona"`, `412  "a" Accept-Encoding`, ""},

		{"GET /", "Cookie=id=1&Sec-Fetch-Site=same-origin", compressed, article},
		{"GET /", "Cookie=id=1&Sec-Fetch-Site=none", compressed, article},
		{"GET /", "Cookie=id=1&Sec-Fetch-Site=same-site", plain, article},
		{"GET /", "Cookie=id=1", plain, article},
		{"GET /", "Cookie=dona_sticky=1%3B id=1&Sec-Fetch-Site=cross-site", plain, article},
		{"GET /", "Cookie=dona_sticky=1&Sec-Fetch-Site=cross-site", compressed, article},
		{"GET /", "Authorization=Basic a&Sec-Fetch-Site=cross-site", plain, article},
		{"GET /?Content-Type=text/css", "Cookie=id=1&Sec-Fetch-Site=cross-site", compressed, article},
	} {
		name, resp := row.request+" "+row.headers, c.do(row.request, row.headers)
		if strings.Contains(row.want, "zstd") && resp.ContentLength < 0 { // a stalled machine made it a stream
			systest.Until(t, "a body that arrives promptly", func() bool {
				resp = c.do(row.request, row.headers)
				return resp.ContentLength > 0
			})
		}
		h := resp.Header
		equal(t, name, fmt.Sprintf("%d %s %s %s", resp.StatusCode, h.Get("Content-Encoding"), h.Get("Etag"), h.Get("Vary")), row.want)
		equal(t, name+": the body is intact", resp.text() == row.body, true)
		if row.want == compressed {
			equal(t, name+": Accept-Ranges", h.Get("Accept-Ranges"), "none")
		}
	}
}

func checkCompressedStreams(t *testing.T, c encodingClient) {
	resp := c.do("GET /stream", "")
	equal(t, "stream", resp.text(), article)
	equal(t, "trailers", fmt.Sprint(resp.Trailer), "map[Server-Timing:[db]]")

	declared := "Content-Length=" + strconv.Itoa(2*len(article))
	for _, query := range []string{"", declared, "Content-Type=text/event-stream", "Content-Type=application/x-ndjson"} {
		start := make([]byte, len(article))
		resp := c.do("GET /pause?"+query, "")
		_, err := io.ReadFull(resp.decoder(), start)
		systest.Must(t, err)
		equal(t, "the part before a pause", string(start), article)
		systest.Must(t, resp.Body.Close())
	}
	for _, query := range []string{"", declared} {
		resp := c.do("GET /crash?"+query, "")
		received, err := io.ReadAll(resp.Body)
		equal(t, "HTTP reports the truncation", err != nil, true)
		resp.Body = io.NopCloser(strings.NewReader(string(received)))
		_, err = io.ReadAll(resp.decoder())
		equal(t, "gzip reports the truncation", err, io.ErrUnexpectedEOF)
	}
}
