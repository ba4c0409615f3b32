package forward_test

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/socket"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// secured is a gateway whose address is a TLS listener.
type secured struct {
	*gateway
	config *tls.Config
}

func secure(g *gateway) secured {
	donor := httptest.NewTLSServer(nil)
	donor.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(g.t, err)
	l = socket.Listener(l)
	var served sync.WaitGroup
	served.Go(func() {
		_ = g.ServeTLS(l, func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &donor.TLS.Certificates[0], nil })
	})
	g.t.Cleanup(func() {
		_ = l.Close()
		served.Wait()
	})
	g.address = l.Addr().String()
	roots := donor.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	return secured{g, &tls.Config{ServerName: "example.com", RootCAs: roots, NextProtos: []string{"h2", "http/1.1"}}}
}

func (s secured) connect() (*tls.Conn, *bufio.Reader) {
	conn := tls.Client(s.dial(), s.config)
	return conn, bufio.NewReader(conn)
}

func TestTLSTunnelHalfCloses(t *testing.T) {
	g, _ := tunnelTo(t, echo(t), nil)
	s := secure(g)
	sent := strings.Repeat("0123456789", 100_000)
	for name, end := range map[string]func(*tls.Conn) error{
		"close_notify": (*tls.Conn).CloseWrite,
		"FIN":          func(c *tls.Conn) error { return c.NetConn().(*net.TCPConn).CloseWrite() },
	} {
		conn, in := s.connect()
		talk(t, conn, in, http.MethodConnect, connectShop+"early ")
		go func() {
			_, _ = io.WriteString(conn, sent)
			_ = end(conn)
		}()
		if got, err := io.ReadAll(in); err != nil || string(got) != "early "+sent+"bye" {
			t.Errorf("%s: %d bytes, %v", name, len(got), err)
		}
		if got := conn.ConnectionState().NegotiatedProtocol; got != "http/1.1" {
			t.Errorf("negotiated %q", got)
		}
	}
}

func TestTLSClientHelloIsReplayed(t *testing.T) {
	r := through(t, tunneler(t, granted, replies(1, "")), tunneler(t, granted, replies(len(clientHello("")), serverHello)))
	conn, in := secure(start(t, unhurried, r)).connect()
	talk(t, conn, in, http.MethodConnect, connectShop)
	_, _ = io.WriteString(conn, clientHello(""))
	if got, err := io.ReadAll(in); string(got) != serverHello {
		t.Errorf("received %q, %v", got, err)
	}
}

func TestTLSBodies(t *testing.T) {
	page := strings.Repeat("x", 1<<20)
	long := fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(page), page)
	truncated := "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nX: close-after\r\n\r\n1\r\nx\r\n"
	s := secure(start(t, nil, through(t, scripted(t, long, ok, truncated).Server)))
	conn, in := s.connect()
	if got := talk(t, conn, in, http.MethodGet, getShop); got.body != page {
		t.Errorf("downloaded %d bytes, %v", len(got.body), got.err)
	}
	upload := "POST http://shop.example/ HTTP/1.1\r\nHost: x\r\nContent-Length: 40000\r\n\r\n" + page[:40_000]
	if got := talk(t, conn, in, http.MethodPost, upload); got.status != 200 {
		t.Errorf("upload: %+v", got)
	}
	conn, in = s.connect() // the gateway may close after a fast response to an upload
	// For HTTP/1.0, only the end of the connection delimits the body.
	_, _ = io.WriteString(conn, "GET http://shop.example/ HTTP/1.0\r\n\r\n")
	if got, err := io.ReadAll(in); err == nil {
		t.Errorf("a truncated response ended cleanly: %q", got)
	}
}

func TestTLSListenerRejectsOtherProtocols(t *testing.T) {
	s := secure(start(t, nil))
	systest.Must(t, s.dial().Close())
	for text, want := range map[string]string{getShop: "use https:// in the proxy URL\n", "\x05\x01\x00": "\x05\xff"} {
		if got := s.say(text); !strings.HasSuffix(got, want) {
			t.Errorf("%q: got %q", text, got)
		}
	}
	s.config.NextProtos = []string{"h2"}
	if conn, _ := s.connect(); conn.Handshake() == nil {
		t.Error("HTTP/2 was negotiated")
	}
	systest.Until(t, "three failed handshakes", func() bool { return s.Stats.HandshakeErrors.Load() == 3 })
}

func TestSlowTLSHandshake(t *testing.T) {
	impatient := secure(start(t, func(o *forward.Options) { o.Limits.Headers = 20 * time.Millisecond }))
	for _, text := range []string{"", clientHello("")[:100]} {
		impatient.say(text) // fails unless the gateway closes
	}
	s := secure(start(t, func(o *forward.Options) { o.Limits.Headers = time.Hour }, through(t, scripted(t, ok).Server)))
	s.dial()
	conn, in := s.connect()
	if got := talk(t, conn, in, http.MethodGet, getShop); got.status != 200 {
		t.Errorf("behind a stalled handshake: %+v", got)
	}
	s.Close() // must not wait for it
}

// The socket's count of unread bytes includes close_notify, and omits what TLS has buffered.
func TestTLSClientLeavesWhileItsUpstreamIsOpened(t *testing.T) {
	post := "POST http://shop.example/ HTTP/1.1\r\nHost: x\r\nContent-Length: 5000\r\n\r\n" + strings.Repeat("x", 5000)
	for text, stays := range map[string]bool{connectShop: false, post[:len(post)-1]: false, post: true} {
		gate := make(chan struct{})
		slow := proxytest.Start(t, proxytest.Options{Protocol: socksProxy, Talk: func(net.Conn) {
			select {
			case <-gate:
			case <-t.Context().Done():
			}
		}})
		working := scripted(t, ok)
		s := secure(start(t, unhurried, through(t, slow, working.Server)))
		conn, in := s.connect()
		_, err := io.WriteString(conn, text)
		systest.Must(t, errors.Join(err, conn.CloseWrite(), conn.NetConn().(*net.TCPConn).CloseWrite()))
		if !stays {
			systest.Until(t, "the client to be dropped", func() bool { return s.Stats.Connections.Load() == 0 })
			continue
		}
		time.AfterFunc(200*time.Millisecond, func() { close(gate) }) // after the gateway has noticed
		if got := listenTo(t, in, http.MethodPost, text); got.status != 200 || !strings.HasSuffix(working.received()[0], post[len(post)-5000:]) {
			t.Errorf("got %+v", got)
		}
	}
}

func TestTLSListenerAcceptsMisspelledHTTP1(t *testing.T) {
	s := secure(start(t, nil, through(t, scripted(t, ok).Server)))
	s.config.NextProtos = []string{"http 1.1"}
	conn, in := s.connect()
	systest.Must(t, conn.Handshake())
	if got := talk(t, conn, in, http.MethodGet, getShop); got.status != 200 {
		t.Errorf("got %+v", got)
	}
}
