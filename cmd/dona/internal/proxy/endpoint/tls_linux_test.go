package endpoint

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"

	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// corkedConn can send several TLS records in one segment.
type corkedConn struct {
	net.Conn
	held []byte // nil unless it is corked
}

func (c *corkedConn) Write(p []byte) (int, error) {
	if c.held == nil {
		return c.Conn.Write(p)
	}
	c.held = append(c.held, p...)
	return len(p), nil
}

// tlsServer passes each connection to serve, with its number, and returns a transport for it.
func tlsServer(t *testing.T, serve func(conn *tls.Conn, number int32)) (_ *transport, address string) {
	ca := svidtest.NewCA(t, "example.org")
	id := ca.Source("/svc/pay")
	config := tlsconfig.MTLSServerConfig(id, id, tlsconfig.AuthorizeAny())
	l, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	var count atomic.Int32
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer func() { _ = conn.Close() }()
				serve(tls.Server(&corkedConn{Conn: conn}, config), count.Add(1))
			}()
		}
	}()
	client := mtls.ClientConfig(ca.Source("/svc/web"), "pay")
	client.ClientSessionCache = tls.NewLRUClientSessionCache(1) // so that the server sends a ticket
	tr := newTransport(t)
	tr.UseTLS(hop.NewHandshaker(client))
	return tr, l.Addr().String()
}

// echo responds to one request with the connection's number and the request's body.
func echo(conn net.Conn, r *bufio.Reader, number int32) error {
	req, err := http.ReadRequest(r)
	if err != nil {
		return err
	}
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%d%s", 1+len(body), number, body)
	return err
}

func TestTLSConnectionIsReused(t *testing.T) {
	tr, address := tlsServer(t, func(conn *tls.Conn, number int32) {
		for r := bufio.NewReader(conn); echo(conn, r, number) == nil; {
		}
	})
	url, large := "https://"+address, strings.Repeat("0123456789", 50000)
	equal(t, "GET", fetch(tr, request(t, "GET", url, nil)), "200 1")
	equal(t, "empty POST", fetch(tr, request(t, "POST", url, nil)), "200 1")
	equal(t, "second GET", fetch(tr, request(t, "GET", url, nil)), "200 1")
	equal(t, "large POST", fetch(tr, request(t, "POST", url, strings.NewReader(large))), "200 1"+large)
}

func TestTicketLeavesAnIdleConnectionUsable(t *testing.T) {
	tr, address := tlsServer(t, func(conn *tls.Conn, number int32) { _ = echo(conn, bufio.NewReader(conn), number) })
	c, err := tr.dial(t.Context(), address)
	systest.Must(t, err)
	systest.Until(t, "the ticket", func() bool { return !c.Conn.Quiet() })
	tr.put(c)
	equal(t, "POST", fetch(tr, request(t, "POST", "https://"+address, nil)), "200 1")
}

// The socket stays open and has nothing to read, because TLS has already read what follows the response.
func TestRecordsAfterAResponseEndTheReuse(t *testing.T) {
	for name, follow := range map[string]func(*tls.Conn){
		"alert": func(conn *tls.Conn) { _ = conn.CloseWrite() },
		"data":  func(conn *tls.Conn) { reply(conn, "HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n") },
	} {
		tr, address := tlsServer(t, func(conn *tls.Conn, number int32) {
			if conn.Handshake() != nil {
				return
			}
			corked := conn.NetConn().(*corkedConn)
			corked.held = []byte{}
			_ = echo(conn, bufio.NewReader(conn), number)
			follow(conn)
			_ = corked.SetWriteDeadline(time.Time{})
			_, _ = corked.Conn.Write(corked.held)
			<-t.Context().Done()
		})
		equal(t, name, fetch(tr, request(t, "POST", "https://"+address, nil)), "200 1")
		equal(t, name, fetch(tr, request(t, "POST", "https://"+address, nil)), "200 2")
	}
}

func TestClosedIdleTLSConnectionIsNotUsed(t *testing.T) {
	expire := make(chan struct{})
	tr, address := tlsServer(t, func(conn *tls.Conn, number int32) {
		_ = echo(conn, bufio.NewReader(conn), number)
		<-expire
		_ = conn.Close()
	})
	equal(t, "first", fetch(tr, request(t, "POST", "https://"+address, nil)), "200 1")
	idle := tr.take(address, true)
	tr.put(idle)
	close(expire)
	systest.Until(t, "the alert", func() bool { return !idle.Conn.Quiet() })
	equal(t, "second", fetch(tr, request(t, "POST", "https://"+address, nil)), "200 2")
}

func TestUpgradeOverTLSCanBeHalfClosed(t *testing.T) {
	tr, address := tlsServer(t, func(conn *tls.Conn, _ int32) {
		r := bufio.NewReader(conn)
		if _, err := http.ReadRequest(r); err != nil {
			return
		}
		reply(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\nhello ")
		all, _ := io.ReadAll(r)
		reply(conn, string(all))
	})
	req := request(t, "GET", "https://"+address, nil)
	req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"echo"}}
	resp, err := tr.RoundTrip(req)
	systest.Must(t, err)
	defer func() { _ = resp.Body.Close() }()
	_, err = io.WriteString(resp.Body.(stream), "world")
	systest.Must(t, errors.Join(err, resp.Body.(stream).CloseWrite()))
	got, err := io.ReadAll(resp.Body)
	systest.Must(t, err)
	equal(t, "the stream", string(got), "hello world")
}

func TestFailedHandshakeIsADialError(t *testing.T) {
	tr, address := tlsServer(t, func(*tls.Conn, int32) {})
	_, err := tr.RoundTrip(request(t, "POST", "https://"+address, strings.NewReader("x"))) //nolint:bodyclose // there is no response
	if op, ok := errors.AsType[*net.OpError](err); !ok || op.Op != "dial" {
		t.Errorf("got %v", err)
	}
}
