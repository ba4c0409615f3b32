package forward_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

// echoSOCKS4 answers HTTP requests with the destination that the tunnel was requested for.
func echoSOCKS4(c net.Conn) {
	in, request := bufio.NewReader(c), make([]byte, 9)
	if _, err := io.ReadFull(in, request); err != nil {
		return
	}
	to := net.IP(request[4:8]).String()
	if to == "0.0.0.1" {
		to, _ = in.ReadString(0)
		to = strings.TrimSuffix(to, "\x00")
	}
	_, _ = c.Write([]byte{0, 90, 0, 0, 0, 0, 0, 0})
	for _, err := http.ReadRequest(in); err == nil; _, err = http.ReadRequest(in) {
		_, _ = fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(to), to)
	}
}

func startSOCKS4(t *testing.T, protocol controlplanev1.Proxy_Protocol, socks, others int) *mockPool {
	names := &resolver{answer: func(_ int, name string) []netip.Addr {
		return addresses(map[string][]string{
			"shop.example": {"::1", "127.0.0.1"}, "denied.example": {"127.0.0.2"}, "six.example": {"::1"},
		}[strings.TrimSuffix(name, ".")]...)
	}}
	policy, err := target.Compile(&controlplanev1.TargetPolicy{AllowPrivate: true, DenyCidrs: []string{"127.0.0.2/32"}}, target.Own{})
	if err != nil {
		t.Fatal(err)
	}
	var servers []*proxytest.Server
	for range socks {
		servers = append(servers, proxytest.Start(t, proxytest.Options{Protocol: protocol, Talk: echoSOCKS4}))
	}
	return startMocks(t, others, func(o *forward.Options, r *rule) {
		o.Direct.Resolver, r.Policy = names, policy
		for _, p := range through(t, servers...).proxies {
			r.proxies, r.IPv4Only = append(r.proxies, p), append(r.IPv4Only, p.id)
		}
		slices.Sort(r.IPv4Only)
	})
}

func getHost(host string) string { return "GET http://" + host + "/ HTTP/1.1\r\nHost: x\r\n\r\n" }

func TestSOCKS4FollowsTheTargetPolicy(t *testing.T) {
	for protocol, wants := range map[controlplanev1.Proxy_Protocol]map[string]string{
		controlplanev1.Proxy_PROTOCOL_SOCKS4: {
			"shop.example": "200 127.0.0.1", "denied.example": "403", "127.0.0.2": "403", "unknown.example": "200 unknown.example", "six.example": "502", "[::1]": "502",
		},
		controlplanev1.Proxy_PROTOCOL_SOCKS4A: {"shop.example": "200 shop.example", "127.0.0.1": "200 127.0.0.1", "127.0.0.2": "403"},
	} {
		p := startSOCKS4(t, protocol, 1, 0)
		for host, want := range wants {
			if got := p.do(getHost(host)); !strings.HasPrefix(fmt.Sprint(got.status, " ", got.body), want) {
				t.Errorf("%v, %s: %d %s, want %s", protocol, host, got.status, got.body, want)
			}
		}
	}
}

func TestIPv6TargetsAvoidSOCKS4(t *testing.T) {
	p := startSOCKS4(t, controlplanev1.Proxy_PROTOCOL_SOCKS4, 8, 1)
	for _, host := range []string{"six.example", "[::1]"} {
		if got := p.repeat(50, getHost(host)); got[p.mocks[0].id] != 50 || p.Ejected() != 0 {
			t.Errorf("%s: responses %v, %d ejected", host, got, p.Ejected())
		}
	}
}
