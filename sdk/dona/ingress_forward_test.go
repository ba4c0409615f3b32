package dona_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/sdk/dona"
)

// cannedTransport records a request and returns a fixed response.
type cannedTransport struct{ response, sent string }

func (c *cannedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Del("Via") // the one intended difference
	var sent strings.Builder
	if err := r.Write(&sent); err != nil {
		return nil, err
	}
	c.sent = sent.String()
	resp, err := http.ReadResponse(bufio.NewReader(strings.NewReader(c.response)), r)
	if err == nil {
		resp.Body = arrivedBody{resp.Body}
	}
	return resp, err
}

// arrivedBody never waits, so a stall of the machine does not cause a flush.
type arrivedBody struct{ io.ReadCloser }

func (arrivedBody) Buffered() int { return 1 }

func TestIngressForwardsLikeReverseProxy(t *testing.T) {
	h := startHost(t)
	h.publish(snapshotOf(1, instance("a", "127.0.0.1:1", "eu")))
	transport := &cannedTransport{}
	rewrite := func(p *httputil.ProxyRequest) {
		p.Out.URL.Path += "/more"
		p.Out.Header.Add("A", "added")
		p.Out.Header["B"][0] = "changed"
	}
	ingress, _ := newIngress(t, h, dona.IngressConfig{Service: "checkout", Transport: transport, Rewrite: rewrite})
	reference := &httputil.ReverseProxy{Transport: transport, Rewrite: func(p *httputil.ProxyRequest) {
		p.SetXForwarded()
		rewrite(p)
	}}
	forward := func(proxy http.Handler, request string) string {
		r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(request)))
		if err != nil {
			t.Fatal(err)
		}
		r.RemoteAddr = "[2001:db8::1]:80"
		before, w := fmt.Sprint(r.URL, r.Header), httptest.NewRecorder()
		w.Header().Set("C", "from middleware")
		proxy.ServeHTTP(w, r)
		if after := fmt.Sprint(r.URL, r.Header); after != before {
			t.Errorf("the request changed from %s to %s", before, after)
		}
		resp := w.Result()
		defer func() { _ = resp.Body.Close() }()
		return fmt.Sprint(transport.sent, w.Code, resp.Header, w.Body, resp.Trailer, w.Flushed)
	}
	const common = " HTTP/1.1\r\nHost: a\r\nA: 1\r\nA: 2\r\nB: 3\r\n"
	for _, request := range []string{
		"GET /?b=1&a=%20" + common + "User-Agent: test\r\n\r\n",
		"GET /?b=1;c=2&a=3" + common + "Connection: close, d\r\nD: 1\r\nKeep-Alive: 5\r\nTE: gzip, trailers\r\nProxy-Authorization: x\r\n\r\n",
		"GET /?b=%z&a=3" + common + "Forwarded: x\r\nX-Forwarded-For: x\r\nX-Forwarded-Host: x\r\nX-Forwarded-Proto: x\r\nTE: gzip\r\nUpgrade: x\r\n\r\n",
		"GET /" + common + "Connection: upgrade, X-Forwarded-For\r\nUpgrade: websocket\r\n\r\n",
		"POST /" + common + "Content-Length: 2\r\n\r\nab",
		"POST /" + common + "Transfer-Encoding: chunked\r\nTrailer: E\r\n\r\n2\r\nab\r\n0\r\nE: 1\r\n\r\n",
	} {
		for _, transport.response = range []string{
			"HTTP/1.1 404 Not Found\r\nConnection: d\r\nD: 1\r\nC: 1\r\nC: 2\r\nKeep-Alive: 5\r\nProxy-Authenticate: x\r\nContent-Length: 2\r\n\r\nok",
			"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: E\r\n\r\n2\r\nok\r\n0\r\nE: 1\r\n\r\n",
			"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: E\r\n\r\n2\r\nok\r\n0\r\nE: 1\r\nF: 2\r\n\r\n",
		} {
			if got, want := forward(ingress, request), forward(reference, request); got != want {
				t.Errorf("got  %q\nwant %q", got, want)
			}
		}
	}
}
