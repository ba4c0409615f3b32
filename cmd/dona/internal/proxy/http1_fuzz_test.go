package proxy

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/time/rate"
)

// scriptedConn delivers its input in pieces of a fixed size.
type scriptedConn struct {
	net.Conn
	input  *bytes.Reader
	piece  int
	output bytes.Buffer
}

func (c *scriptedConn) Read(p []byte) (int, error)    { return c.input.Read(p[:min(len(p), c.piece)]) }
func (c *scriptedConn) Write(p []byte) (int, error)   { return c.output.Write(p) }
func (*scriptedConn) RemoteAddr() net.Addr            { return &net.TCPAddr{} }
func (*scriptedConn) SetReadDeadline(time.Time) error { return nil }
func (*scriptedConn) Close() error                    { return nil }
func (*scriptedConn) CloseWrite() error               { return nil }
func (*scriptedConn) SetReadTimeout(time.Duration)    {}
func (*scriptedConn) OnHangup(func())                 {}
func (*scriptedConn) HungUp() bool                    { return false }

func describeHead(r *http.Request) string {
	header := r.Header.Clone()
	if header.Get("Pragma") == "no-cache" {
		header.Del("Cache-Control") // net/http adds it
	}
	return fmt.Sprintf("%s %q %#v %s %q %d %v %v %q", r.Method, r.RequestURI, *r.URL, r.Proto, r.Host, r.ContentLength, r.TransferEncoding, r.Close, header)
}

// FuzzRequestBoundaries compares the requests that an http1Conn serves, and the bytes that
// it leaves for net/http, with how net/http reads the whole stream.
func FuzzRequestBoundaries(f *testing.F) {
	const get, post = "GET /a HTTP/1.1\r\nHost: a\r\n", "POST /b?c HTTP/1.1\r\nhost: a:80\r\n"
	const chunked = post + "Transfer-Encoding: chunked\r\n\r\n"
	for _, request := range []string{
		get + "\r\n", "\r\n" + get + "a: 1\r\nA: 2\r\nB:\r\n\r\n", get + "Connection: x, close\r\n\r\n", get + "A: 1\r\n b\r\n\r\n",
		"GET /a%2Fb/é?%zz HTTP/1.1\r\nHost: a\r\n\r\n", "GET //a#b? HTTP/1.1\r\nHost: a\r\n\r\n", "GET /%z HTTP/1.1\r\nHost: a\r\n\r\n",
		"GET http://b/ HTTP/1.1\r\nHost: a\r\n\r\n", "GET / HTTP/1.0\r\n\r\n", "GET / HTTP/1.1\nHost: a\n\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
		get + "Host: b\r\n\r\n", get + "A: " + strings.Repeat("a", 5000) + "\r\n\r\n",
		post + "Content-Length: 3\r\n\r\nabc", post + "Content-Length: 03\r\n\r\nabc", post + "Content-Length: +3\r\n\r\nabc",
		post + "Content-Length: 3\r\nContent-Length: 3\r\n\r\nabc", post + "Content-Length : 3\r\n\r\nabc", post + "Content-Length: 0\r\n\r\n",
		post + "Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", post + "Transfer-Encoding: identity\r\n\r\n",
		post + "Transfer-Encoding:\tCHUNKED\r\n\r\n0\r\n\r\n", post + "Expect: 100-continue\r\nContent-Length: 1\r\n\r\na",
		chunked + "3\r\nabc\r\nA;x=y\r\n0123456789\r\n0\r\n\r\n", chunked + "1 \r\na\r\n0\r\nA: b\r\nContent-Length: 5\r\n\r\n",
		chunked + "1\na\r\n0\r\n\r\n", chunked + "1;\na\r\na\r\n0\r\n\r\n", chunked + "1\r\nab\r\n0\r\n\r\n", chunked + "0\r\n\n", chunked + "10000000000000001\r\na\r\n0\r\n\r\n",
	} {
		f.Add([]byte(request+request+get+"\r\n"), uint16(0))
		f.Add([]byte(get+"\r\n"+request+get+"\r\n"), uint16(4095))
	}
	f.Fuzz(func(t *testing.T, stream []byte, piece uint16) {
		reference := bufio.NewReaderSize(bytes.NewReader(stream), 1<<16)
		skipEmptyLine := func() { // RFC 9112 allows this before any request, and net/http after a POST
			if next, _ := reference.Peek(2); string(next) == "\r\n" {
				_, _ = reference.Discard(2)
			}
		}
		var bodies [][]byte
		rejected := false // by net/http, which then has no opinion on the rest
		handler := func(w http.ResponseWriter, r *http.Request) {
			body, err := io.ReadAll(r.Body)
			if bodies = append(bodies, body); r.Method == http.MethodHead {
				bodies[len(bodies)-1] = nil
				w.WriteHeader(http.StatusNoContent)
			}
			if _, err := w.Write(body); err != nil || rejected {
				return
			}
			skipEmptyLine()
			want, wantErr := http.ReadRequest(reference)
			if wantErr != nil {
				t.Errorf("served %s, which net/http rejects: %v", describeHead(r), wantErr)
				return
			}
			if got, want := describeHead(r), describeHead(want); got != want {
				t.Errorf("head:\n got %s\nwant %s", got, want)
			}
			wantBody, wantErr := io.ReadAll(want.Body)
			if rejected = wantErr != nil; err == nil && !rejected && !bytes.Equal(body, wantBody) {
				t.Errorf("body: got %q, want %q", body, wantBody)
			}
		}
		log := slog.New(slog.NewTextHandler(t.Output(), nil))
		server := &Server{config: Config{ClientTimeout: time.Hour, Log: log}, warnings: rate.NewLimiter(rate.Inf, 0)}
		l := &listener{server: server, handler: http.HandlerFunc(handler), running: context.Background(), draining: context.Background()}
		conn := &scriptedConn{input: bytes.NewReader(stream), piece: int(piece) + 1}
		if other := serveHTTP1(l, conn, conn); other != nil && !rejected {
			skipEmptyLine()
			got, _ := io.ReadAll(other)
			if want, _ := io.ReadAll(reference); !bytes.Equal(got, want) {
				t.Errorf("left %q for net/http, want %q", got, want)
			}
		}
		responses := bufio.NewReader(&conn.output)
		for _, want := range bodies {
			resp, err := http.ReadResponse(responses, nil)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := io.ReadAll(resp.Body); err != nil || resp.Body.Close() != nil || !bytes.Equal(got, want) {
				t.Errorf("response: got %q, %v; want %q", got, err, want)
			}
		}
		if rest, _ := io.ReadAll(responses); len(rest) > 0 {
			t.Errorf("sent %q after the last response", rest)
		}
	})
}
