package upstream_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker/target"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

func TestSOCKS4(t *testing.T) {
	const byAddress, bound = "\x04\x01\x01\xbb\xc0\x00\x02\x01al\x00", "\x00\x00\x00\x00\x00\x00"
	for _, c := range []struct{ to, request, reply, want string }{
		{"192.0.2.1:443", byAddress, "\x00\x5a" + bound + "data", "data"},
		{"shop.example:80", "\x04\x01\x00\x50\x00\x00\x00\x01al\x00shop.example\x00", "\x00\x5a" + bound + "data", "data"},
		{"192.0.2.1:443", byAddress, "\x00\x5b" + bound, "ERROR_CLASS_PROXY_STATUS target=true local=false"},
		{"192.0.2.1:443", byAddress, "\x00\x5d" + bound, "ERROR_CLASS_PROXY_AUTH target=false local=false"},
		{"192.0.2.1:443", byAddress, "HTTP/1.1 400 No", "ERROR_CLASS_PROTOCOL target=false local=false"},
		{"192.0.2.1:443", byAddress, "\x00\x5a", "ERROR_CLASS_RESET target=false local=false"},
		{"[2001:db8::1]:443", "", "", "ERROR_CLASS_POLICY target=false local=true"},
	} {
		s := proxytest.Start(t, proxytest.Options{Protocol: controlplanev1.Proxy_PROTOCOL_SOCKS4, Username: "al", Password: "unused", Talk: func(conn net.Conn) {
			request := make([]byte, len(c.request))
			if _, err := io.ReadFull(conn, request); err != nil || string(request) != c.request {
				t.Errorf("%s: received %q, %v", c.to, request, err)
			}
			_, _ = io.WriteString(conn, c.reply)
		}})
		to, err := target.Parse(c.to, 0)
		if err != nil {
			t.Fatal(err)
		}
		var got []byte
		conn, err := dialer(s).Tunnel(patient(t), of(t, s), to)
		if e := (*upstream.Error)(nil); errors.As(err, &e) {
			got = fmt.Appendf(nil, "%s target=%t local=%t", e.Class, e.Target, e.Local)
		} else {
			got, _ = io.ReadAll(conn)
			_ = conn.Close()
		}
		if string(got) != c.want {
			t.Errorf("%s, reply %q: %s, want %s", c.to, c.reply, got, c.want)
		}
	}
}
