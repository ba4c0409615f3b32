package main

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker/proxytest"
)

func TestOutageGraceKeepsOnlySharedProxies(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	content := world(t, controlplanev1.OnUnavailable_ON_UNAVAILABLE_DIRECT)
	exclusive := proxytest.Start(t, proxytest.Options{
		Protocol: controlplanev1.Proxy_PROTOCOL_SOCKS5, Username: "user", Password: "secret", Hosts: map[string]string{"shop.example:80": greeter(t, "exclusive")},
	}).Proxy()
	exclusive.Upstream, exclusive.AssignmentEpoch, exclusive.UsableUntil = "exclusive", 1, nil
	content.Proxies = append(content.Proxies, exclusive)
	content.Routings[0].Upstreams = append(content.Routings[0].Upstreams, &controlplanev1.UpstreamRef{Name: "exclusive", Weight: 1})
	content.OutageGrace = &controlplanev1.OutageGrace{Duration: durationpb.New(time.Hour), SharedUpstreams: []string{"test"}}
	host := startPlane(t, content)
	host.validity, host.maxStale, host.margin = 4*time.Second, 4*time.Second, durationpb.New(0)
	p := startGateway(t, plainLoopback, "-control-plane", host.address)
	eventually(t, "the gateway is ready", func() bool { code, _ := p.ask("/readyz"); return code == 200 })

	type tunnel struct {
		net.Conn
		in *bufio.Reader
	}
	get := func(c tunnel) string {
		t.Helper()
		_, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: shop.example\r\n\r\n")
		response, err := http.ReadResponse(c.in, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		return strings.TrimPrefix(string(body), "hello ")
	}
	open := func() tunnel { conn, in := p.tunnel(t, ""); return tunnel{conn, in} }
	tunnels := map[string]tunnel{}
	eventually(t, "a tunnel runs through each proxy", func() bool {
		host.push()
		c := open()
		tunnels[get(c)] = c
		return len(tunnels) == 2
	})
	host.stop()

	if _, err := io.Copy(io.Discard, tunnels["exclusive"].in); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal("the tunnel through the exclusive proxy stayed open")
	}
	for _, c := range []tunnel{tunnels["shop.example"], open(), open(), open()} {
		if got := get(c); got != "shop.example" {
			t.Errorf("reached %q, want the shared proxy's target", got)
		}
	}
	if code, text := p.ask("/readyz"); code != 200 {
		t.Errorf("/readyz returned %d %q", code, text)
	}
}
