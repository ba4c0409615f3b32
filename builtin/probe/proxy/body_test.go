package proxy_test

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/builtin/probe/proxy"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestTargetNeedsTheBody(t *testing.T) {
	for body, want := range map[string]string{"": "FAILURE", "part": "FAILURE", strings.Repeat("x", 512): "SUCCESS"} {
		s := responder(t, "HTTP/1.1 200 OK\r\nContent-Length: 9000\r\n\r\n"+body)
		if _, got := run(t, s, proxy.Config{}, long, &pluginv1.CheckRequest{Level: aim, Url: "http://shop.test/"}); !strings.HasPrefix(got, want) {
			t.Errorf("%d bytes of the body: %s, want %s", len(body), got, want)
		}
	}
}
