package proxy_test

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/builtin/probe/proxy"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// responder sends the same bytes in reply to any request.
func responder(t *testing.T, response string) *proxytest.Server {
	return proxytest.Start(t, proxytest.Options{Protocol: overHTTP, Talk: func(c net.Conn) {
		if _, err := http.ReadRequest(bufio.NewReader(c)); err == nil {
			_, _ = io.WriteString(c, response)
		}
	}})
}

func TestExpectBody(t *testing.T) {
	for _, c := range []struct{ name, response, want string }{
		{"match", "\r\n<h1>Welcome</h1>", "SUCCESS 200"},
		{"other case", "\r\nwelcome", "FAILURE TARGET_STATUS 200"},
		{"empty", "\r\n", "FAILURE TARGET_STATUS 200"},
		{"in a header", "X-Note: Welcome\r\n\r\n", "FAILURE TARGET_STATUS 200"},
		{"across chunks", "Transfer-Encoding: chunked\r\n\r\n3\r\nWel\r\n4\r\ncome\r\n0\r\n\r\n", "SUCCESS 200"},
		{"past the limit", "\r\n" + strings.Repeat(" ", 64<<10) + "Welcome", "FAILURE TARGET_STATUS 200"},
	} {
		s := responder(t, "HTTP/1.1 200 OK\r\n"+c.response)
		if r, got := run(t, s, proxy.Config{ExpectBody: "Welcome"}, long, &pluginv1.CheckRequest{Level: aim, Url: "http://shop.test/"}); got != c.want {
			t.Errorf("%s: %s, want %s (%s)", c.name, got, c.want, r.GetDetail())
		}
	}
}

func TestWebServerIsNoProxy(t *testing.T) {
	s := responder(t, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi")
	if _, got := run(t, s, proxy.Config{}, long, &pluginv1.CheckRequest{Level: basic}); got != "FAILURE PROTOCOL" {
		t.Errorf("default target: %s", got)
	}
	if _, got := run(t, s, proxy.Config{BasicTarget: "mail.test:25"}, long, &pluginv1.CheckRequest{Level: basic}); got != "SUCCESS" {
		t.Errorf("a target that speaks first: %s", got)
	}
}
