package endpoint

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/textproto"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func newTransport(t testing.TB) *transport {
	tr := Transports(time.Hour).(*transport)
	t.Cleanup(tr.CloseIdleConnections)
	return tr
}

// rawServer passes each request to handle, until that returns false.
func rawServer(t testing.TB, handle func(net.Conn, *http.Request) bool) (url string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer func() { _ = conn.Close() }()
				for r := bufio.NewReader(conn); ; {
					if req, err := http.ReadRequest(r); err != nil || !handle(conn, req) {
						return
					}
				}
			}()
		}
	}()
	return "http://" + l.Addr().String()
}

func reply(conn net.Conn, text string) bool {
	_, err := io.WriteString(conn, text)
	return err == nil
}

func request(t testing.TB, method, url string, body io.Reader) *http.Request {
	req, err := http.NewRequestWithContext(t.Context(), method, url, body)
	systest.Must(t, err)
	return req
}

// fetch returns the status, the body, the length of the header X and the trailer T, or "error".
func fetch(tr http.RoundTripper, req *http.Request) string {
	resp, err := tr.RoundTrip(req)
	if err != nil {
		return "error"
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return "error"
	}
	return strings.TrimSpace(fmt.Sprintf("%d %s %s%s", resp.StatusCode, body, strings.Repeat("x", min(len(resp.Header.Get("X")), 3)), resp.Trailer.Get("T")))
}

func equal(t *testing.T, what, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%.80q: got %.200q, want %.200q", what, got, want)
	}
}

func TestResponsesAreReadAsByNetHTTP(t *testing.T) {
	const ok, chunks = "HTTP/1.1 200 OK\r\n", "Transfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n"
	for response, want := range map[string]string{
		ok + "Content-Length: 2\r\n\r\nhi":                             "200 hi",
		ok + "\r\nuntil close":                                         "200 until close",
		ok + chunks + "T: 1\r\n\r\n":                                   "200 hi 1",
		ok + "Trailer: t, u\r\n" + chunks + "T: 1\r\n\r\n":             "200 hi 1",
		ok + "Content-Length: 9\r\n" + chunks + "T: 1\r\n\r\n":         "200 hi 1",
		ok + "Content-Length: 2\r\nContent-Length: 2\r\n\r\nhi":        "200 hi",
		ok + "X: a\r\n b\r\nBad Name: 1\r\n\r\nhi":                     "200 hi xxx",
		ok + "X: " + strings.Repeat("x", 200<<10) + "\r\n\r\nhi":       "200 hi xxx",
		ok + "Connection: " + strings.Repeat("a,", 100) + "\r\n\r\nhi": "200 hi",
		"HTTP/1.1  200 OK\r\n\r\nhi":                                   "200 hi",
		"HTTP/1.1 200\nX: 1\n\nhi":                                     "200 hi x",
		"HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nhi":      "200 hi",
		"HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n":       "304",
		"HTTP/1.1  103 Early Hints\r\nX: 1\r\n\r\n" + ok + "\r\nhi":    "200 hi",
		"HTTP/1.1 100 Continue\r\nX: 1\r\n\r\n" + ok + "\r\nhi":        "200 hi",
		ok + "Content-Length: 3\r\n\r\nhi":                             "error",
		ok + "Content-Length: 2\r\nContent-Length: 1\r\n\r\nhi":        "error",
		ok + "Transfer-Encoding: gzip\r\n\r\nhi":                       "error",
		ok + chunks:                                                    "error",
		ok:                                                             "error",
		"SSH-2.0\r\n":                                                  "error",
		"":                                                             "error",
	} {
		url := rawServer(t, func(conn net.Conn, _ *http.Request) bool { return reply(conn, response) && false })
		equal(t, response, fetch(newTransport(t), request(t, "GET", url, nil)), want)
		equal(t, "net/http: "+response, fetch(&http.Transport{DisableKeepAlives: true}, request(t, "GET", url, nil)), want)
	}
}

func TestRequestsArriveIntact(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = fmt.Fprint(w, r.RequestURI, r.Header["Content-Length"], r.Header["User-Agent"], r.Trailer["T"], string(body))
	}))
	defer s.Close()
	tr, large := newTransport(t), strings.Repeat("0123456789", 20000)
	equal(t, "GET", fetch(tr, request(t, "GET", s.URL+"/a%2Fb?", nil)), "200 /a%2Fb?[] [] []")
	equal(t, "HEAD", fetch(tr, request(t, "HEAD", s.URL, nil)), "200")
	equal(t, "empty", fetch(tr, request(t, "POST", s.URL, nil)), "200 /[0] [] []")
	equal(t, "sized", fetch(tr, request(t, "PUT", s.URL, strings.NewReader(large))), "200 /[200000] [] []"+large)
	chunked := request(t, "POST", s.URL, iotest.DataErrReader(io.MultiReader(strings.NewReader(large))))
	chunked.Trailer = http.Header{"T": {"1"}}
	chunked.Header.Set("Large", large[:9000])
	equal(t, "chunked", fetch(tr, chunked), "200 /[] [] [1]"+large)
	for name, spoil := range map[string]func(*http.Request){
		"method":     func(r *http.Request) { r.Method = "GET /other" },
		"host":       func(r *http.Request) { r.Host = "a\r\nX: 1" },
		"query":      func(r *http.Request) { r.URL.RawQuery = "a HTTP/1.0" },
		"short body": func(r *http.Request) { r.ContentLength++ },
		"long body":  func(r *http.Request) { r.ContentLength-- },
	} {
		req := request(t, "POST", s.URL, strings.NewReader("body"))
		spoil(req)
		equal(t, name, fetch(tr, req), "error")
	}
}

func TestOnlySafeRequestsAreReplayed(t *testing.T) {
	var served, dropped atomic.Int32
	var last atomic.Value
	url := rawServer(t, func(conn net.Conn, _ *http.Request) bool {
		if last.Swap(conn) == conn {
			dropped.Add(1)
			return false
		}
		served.Add(1)
		return reply(conn, "HTTP/1.1 204 No Content\r\n\r\n")
	})
	tr := newTransport(t)
	equal(t, "first GET", fetch(tr, request(t, "GET", url, nil)), "204")
	equal(t, "second GET", fetch(tr, request(t, "GET", url, nil)), "204")
	equal(t, "POST", fetch(tr, request(t, "POST", url, nil)), "error")
	equal(t, "served and dropped", fmt.Sprint(served.Load(), dropped.Load()), "2 2")
}

func TestUnsolicitedDataIsNotAResponse(t *testing.T) {
	const ok, stray = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi", "HTTP/1.1 408 Timeout\r\nContent-Length: 0\r\n\r\n"
	conns := make(chan net.Conn, 4)
	url := rawServer(t, func(conn net.Conn, r *http.Request) bool {
		conns <- conn
		return reply(conn, ok+map[string]string{"/excess": stray}[r.URL.Path])
	})
	tr := newTransport(t)
	equal(t, "with excess", fetch(tr, request(t, "GET", url+"/excess", nil)), "200 hi")
	equal(t, "after excess", fetch(tr, request(t, "GET", url, nil)), "200 hi")
	<-conns
	reply(<-conns, stray)
	systest.Until(t, "the stray response", func() bool {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		idle := tr.idle[strings.TrimPrefix(url, "http://")]
		return len(idle) == 0 || !idle[0].Drained() && !idle[0].Quiet()
	})
	equal(t, "after a stray response", fetch(tr, request(t, "GET", url, nil)), "200 hi")
}

func TestIdleConnectionsExpire(t *testing.T) {
	closed := make(chan struct{})
	url := rawServer(t, func(conn net.Conn, _ *http.Request) bool {
		defer close(closed)
		reply(conn, "HTTP/1.1 204 No Content\r\n\r\n")
		_, _ = io.Copy(io.Discard, conn)
		return false
	})
	equal(t, "response", fetch(Transports(time.Nanosecond), request(t, "GET", url, nil)), "204")
	<-closed
}

func TestCancellation(t *testing.T) {
	for _, sent := range []string{"", "HTTP/1.1 200 OK\r\n\r\npart"} {
		ctx, cancel := context.WithCancel(t.Context())
		url := rawServer(t, func(conn net.Conn, _ *http.Request) bool {
			reply(conn, sent)
			cancel()
			return true
		})
		equal(t, sent, fetch(newTransport(t), request(t, "GET", url, nil).WithContext(ctx)), "error")
	}
}

// watchedBody reports on closed whether it has been read.
type watchedBody struct {
	io.Reader
	read   bool
	closed chan bool
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.read = true
	return b.Reader.Read(p)
}

func (b *watchedBody) Close() error {
	b.closed <- b.read
	return nil
}

func TestExpectContinue(t *testing.T) {
	defer func(d time.Duration) { continueTimeout = d }(continueTimeout)
	url := rawServer(t, func(conn net.Conn, r *http.Request) bool {
		switch r.URL.Path {
		case "/denied":
			return reply(conn, "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n")
		case "/accepted":
			reply(conn, "HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 100 Continue\r\n\r\n")
		}
		body, _ := io.ReadAll(r.Body)
		return reply(conn, "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n"+string(body))
	})
	tr := newTransport(t)
	for _, c := range []struct {
		path, want string
		timeout    time.Duration
	}{{"/denied", "401 false []", time.Hour}, {"/accepted", "200 body true [103]", time.Hour}, {"/ignored", "200 body true []", 0}} {
		continueTimeout = c.timeout
		var informational []int
		body := &watchedBody{Reader: strings.NewReader("body"), closed: make(chan bool, 1)}
		req := request(t, "POST", url+c.path, body).WithContext(httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{
			Got1xxResponse: func(status int, _ textproto.MIMEHeader) error {
				informational = append(informational, status)
				return nil
			},
		}))
		req.Header.Set("Expect", "100-continue")
		response := fetch(tr, req)
		equal(t, c.path, fmt.Sprint(response, " ", <-body.closed, informational), c.want)
	}
}

func TestConnectionWithAnUnfinishedUploadIsNotReused(t *testing.T) {
	url := rawServer(t, func(conn net.Conn, r *http.Request) bool {
		reply(conn, "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n"+r.URL.Path)
		_, err := io.Copy(io.Discard, r.Body)
		return err == nil
	})
	body, rest := io.Pipe()
	defer func() { _ = rest.Close() }()
	tr := newTransport(t)
	equal(t, "early response", fetch(tr, request(t, "POST", url+"/one", body)), "200 /one")
	equal(t, "next request", fetch(tr, request(t, "POST", url+"/two", nil)), "200 /two")
}
