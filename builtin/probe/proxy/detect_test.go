package proxy_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/builtin/internal/reach"
	"github.com/dodona-project/dodona/builtin/probe/proxy"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const overSOCKS4 = controlplanev1.Proxy_PROTOCOL_SOCKS4

// detect checks a server that is listed with a hint, and returns the result and the protocol.
func detect(t *testing.T, s *proxytest.Server, hint controlplanev1.Proxy_Protocol, req *pluginv1.CheckRequest) string {
	t.Helper()
	req.Proxy = s.Proxy()
	req.Proxy.Protocol, req.Proxy.ProtocolHint = hint, true
	r, text := run(t, s, proxy.Config{ProxyTLS: &reach.TLS{SkipVerify: true}, ProxyTimeoutMs: 60_000}, 2*time.Minute, req)
	return strings.TrimSuffix(text+" "+strings.TrimPrefix(r.GetProtocol().String(), "PROTOCOL_"), " UNSPECIFIED")
}

// socksServer replies to SOCKS4 requests, and to SOCKS5 ones with byName or byAddress. It
// demands a password if byName is 0xff, and closes the connection if a reply is 0.
func socksServer(v4, byName, byAddress byte) proxytest.Options {
	return proxytest.Options{Talk: func(c net.Conn) {
		request := make([]byte, 4096)
		_, _ = c.Read(request)
		switch {
		case request[0] == 4 && v4 != 0:
			_, _ = c.Write([]byte{0, v4, 0, 0, 0, 0, 0, 0})
		case request[0] == 5 && byName == 0xff:
			_, _ = c.Write([]byte{5, 0xff})
		case request[0] == 5 && byName != 0:
			_, _ = c.Write([]byte{5, 0})
			_, _ = c.Read(request)
			_, _ = c.Write([]byte{5, map[byte]byte{1: byAddress, 3: byName}[request[3]], 0, 1, 0, 0, 0, 0, 0, 0})
		}
	}}
}

func TestProtocolIsDetected(t *testing.T) {
	for name, c := range map[string]struct {
		server proxytest.Options
		want   string
	}{
		"HTTP":   {proxytest.Options{Protocol: overHTTP, Status: 503}, "SUCCESS HTTP"},
		"HTTPS":  {proxytest.Options{Protocol: overHTTPS, Status: 503}, "SUCCESS HTTPS"},
		"SOCKS5": {proxytest.Options{Protocol: overSOCKS, Status: 4}, "SUCCESS SOCKS5"},
		"SOCKS4": {socksServer(91, 0, 0), "SUCCESS SOCKS4"},
	} {
		for _, hint := range []controlplanev1.Proxy_Protocol{overHTTP, overHTTPS, overSOCKS, overSOCKS4} {
			t.Run(fmt.Sprint(name, " listed as ", hint), func(t *testing.T) {
				t.Parallel()
				if got := detect(t, proxytest.Start(t, c.server), hint, &pluginv1.CheckRequest{Level: basic}); got != c.want {
					t.Errorf("%s, want %s", got, c.want)
				}
			})
		}
	}
}

func TestServerWithSeveralProtocols(t *testing.T) {
	for name, c := range map[string]struct {
		server proxytest.Options
		want   string
	}{
		"both versions":          {socksServer(91, 4, 3), "SUCCESS SOCKS5"},
		"rules allow version 4":  {socksServer(91, 4, 2), "SUCCESS SOCKS4"},
		"only version 5, strict": {socksServer(0, 4, 2), "SUCCESS SOCKS5"},
		"needs a password":       {socksServer(91, 0xff, 0), "FAILURE PROXY_AUTH"},
	} {
		if got := detect(t, proxytest.Start(t, c.server), overHTTP, &pluginv1.CheckRequest{Level: basic}); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

// answers is an HTTP proxy that responds with a status by method, and closes the connection
// for other methods.
func answers(statuses map[string]int) proxytest.Options {
	return proxytest.Options{Protocol: overHTTP, Talk: func(c net.Conn) {
		if q, err := http.ReadRequest(bufio.NewReader(c)); err == nil && statuses[q.Method] != 0 {
			_, _ = fmt.Fprintf(c, "HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n", statuses[q.Method])
		}
	}}
}

func TestURLCheckDetects(t *testing.T) {
	s := proxytest.Start(t, answers(map[string]int{"CONNECT": 405, "GET": 204}))
	if got := detect(t, s, overHTTPS, &pluginv1.CheckRequest{Level: aim, Url: "http://192.0.2.1/"}); got != "SUCCESS 204 HTTP" {
		t.Error(got)
	}
}

func TestBasicAcceptsAttemptedConnections(t *testing.T) {
	for _, c := range []struct {
		statuses map[string]int
		want     string
	}{
		{map[string]int{"CONNECT": 590}, "SUCCESS"},
		{map[string]int{"GET": 404}, "SUCCESS"},
		{map[string]int{"GET": 593}, "SUCCESS"},
		{map[string]int{"GET": 200}, "FAILURE RESET"}, // a web server
		{nil, "FAILURE RESET"},
	} {
		if _, got := run(t, proxytest.Start(t, answers(c.statuses)), proxy.Config{}, long, &pluginv1.CheckRequest{Level: basic}); got != c.want {
			t.Errorf("%v: %s, want %s", c.statuses, got, c.want)
		}
	}
}

// tap records what clients send to a server on the wire. Close it before reading.
func tap(t *testing.T, s *proxytest.Server) (*proxytest.Server, *bytes.Buffer) {
	var mu sync.Mutex
	var all bytes.Buffer
	return proxytest.Start(t, proxytest.Options{Talk: func(c net.Conn) {
		out, err := net.Dial("tcp", net.JoinHostPort(s.Proxy().GetHost(), fmt.Sprint(s.Proxy().GetPort())))
		if err != nil {
			return
		}
		var sent bytes.Buffer
		var back sync.WaitGroup
		back.Go(func() { _, _ = io.Copy(c, out); _ = c.Close() })
		_, _ = io.Copy(io.MultiWriter(&sent, out), c)
		_ = out.Close()
		back.Wait()
		mu.Lock()
		defer mu.Unlock()
		all.Write(sent.Bytes())
	}}), &all
}

func TestDetectionDoesNotExposeLogins(t *testing.T) {
	for _, c := range []struct {
		server, hint controlplanev1.Proxy_Protocol
		want         string
		plaintext    bool
	}{
		{overHTTPS, overHTTP, "SUCCESS HTTPS", false},
		{overHTTPS, overSOCKS, "SUCCESS HTTPS", false},
		{overHTTP, overHTTPS, "FAILURE", false},
		{overSOCKS, overHTTPS, "FAILURE", false},
		{overHTTP, overHTTP, "SUCCESS HTTP", true},
		{overSOCKS, overHTTP, "SUCCESS SOCKS5", true},
	} {
		s := proxytest.Start(t, proxytest.Options{Protocol: c.server, Username: "u", Password: "secret", Status: map[bool]int{false: 503, true: 4}[c.server == overSOCKS]})
		front, wire := tap(t, s)
		got := detect(t, front, c.hint, &pluginv1.CheckRequest{Level: basic, Credential: s.Credential()})
		front.Close()
		exposed := strings.Contains(wire.String(), "secret") || strings.Contains(wire.String(), base64.StdEncoding.EncodeToString([]byte("u:secret")))
		if !strings.HasPrefix(got+" ", c.want+" ") || exposed != c.plaintext {
			t.Errorf("%v listed as %v: %s, want %s; login in plaintext: %t", c.server, c.hint, got, c.want, exposed)
		}
	}
}

func TestDetectionReportsTheCause(t *testing.T) {
	s := proxytest.Start(t, proxytest.Options{Protocol: overHTTPS, Username: "u", Password: "secret"})
	listed := s.Proxy()
	listed.Protocol, listed.ProtocolHint = overHTTP, true
	req := &pluginv1.CheckRequest{Level: basic, Proxy: listed}
	if r, got := run(t, s, proxy.Config{ProxyTLS: &reach.TLS{}}, long, req); got != "FAILURE TLS" || !strings.Contains(r.GetDetail(), "certificate") {
		t.Errorf("untrusted certificate: %s (%s)", got, r.GetDetail())
	}
	s.Close()
	if _, got := run(t, s, proxy.Config{}, long, req); got != "FAILURE REFUSED" {
		t.Errorf("closed port: %s", got)
	}
}

// The server responds only once all four attempts are open together.
func TestAttemptsShareOneTimeout(t *testing.T) {
	t.Parallel()
	var open sync.WaitGroup
	open.Add(4)
	s := proxytest.Start(t, proxytest.Options{Talk: func(net.Conn) { open.Done(); open.Wait() }})
	if got := detect(t, s, overHTTP, &pluginv1.CheckRequest{Level: aim, Url: "https://192.0.2.1/"}); got != "FAILURE RESET" {
		t.Error(got)
	}
}

type resolveTo string

func (r resolveTo) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	return []netip.Addr{netip.MustParseAddr(string(r))}, nil
}

func TestSOCKS4CheckValidatesResolvedAddress(t *testing.T) {
	s := proxytest.Start(t, socksServer(90, 0, 0))
	req := &pluginv1.CheckRequest{Level: basic, Proxy: s.Proxy()}
	req.Proxy.Protocol = overSOCKS4
	config := proxy.Config{BasicTarget: "shop.example:443", Allow: []string{reach.Loopback}}
	for address, want := range map[resolveTo]string{"224.0.0.1": "RESULT_INCONCLUSIVE", "192.0.2.1": "RESULT_SUCCESS"} {
		if r := (proxy.Probe{Resolver: address}).CheckWith(t.Context(), config, req); r.GetResult().String() != want {
			t.Errorf("%s: %v", address, r)
		}
	}
	if s.Accepted() != 1 {
		t.Errorf("%d requests reached the proxy, want 1", s.Accepted())
	}
}
