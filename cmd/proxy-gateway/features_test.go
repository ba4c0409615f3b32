package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/accesslog"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/wire"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker/proxytest"
)

// The process applies a snapshot's ban statuses, rotates in order across snapshots, and
// logs a session that is shared between its HTTP and SOCKS5 listeners.
func TestRotationSessionsAndAccessLog(t *testing.T) {
	content := world(t, controlplanev1.OnUnavailable_ON_UNAVAILABLE_FAIL)
	content.Routings[0].BanStatuses = []uint32{429}
	for _, status := range []int{200, 200, 429} {
		origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		t.Cleanup(origin.Close)
		proxy := proxytest.Start(t, proxytest.Options{
			Protocol: controlplanev1.Proxy_PROTOCOL_SOCKS5, Hosts: map[string]string{"shop.example:80": origin.Listener.Addr().String()},
		}).Proxy()
		proxy.AssignmentEpoch = 1
		content.Proxies = append(content.Proxies, proxy)
	}
	host, file := startPlane(t, content), filepath.Join(t.TempDir(), "access.log")
	p := startGateway(t, "controlPlane: {tls: {mode: disabled}}\ngateway: {upstreams: {allow: [loopback]}, ejection: {duration: 1h}}\n",
		"-control-plane", host.address, "-sessions", "-socks-listen", "127.0.0.1:0", "-access-log", file)
	get := func(scheme, address string, user *url.Userinfo) string {
		transport := &http.Transport{DisableKeepAlives: true, Proxy: http.ProxyURL(&url.URL{Scheme: scheme, Host: address, User: user})}
		response, err := (&http.Client{Transport: transport, Timeout: patience}).Get("http://shop.example/?key=hunter2")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = response.Body.Close() }()
		if body, _ := io.ReadAll(response.Body); response.StatusCode != 200 {
			t.Fatalf("%s: %s", response.Status, body)
		}
		return response.Header.Get(wire.ProxyIDHeader)
	}
	metric := func(name string) string {
		_, text := p.ask("/metrics")
		return regexp.MustCompile(`(?m)^proxy_gateway_` + name + ` .*`).FindString(text)
	}
	var order []string
	for i := range 12 {
		if order = append(order, get("http", p.clients, nil)); slices.Contains(order[max(i-2, 0):i], order[i]) {
			t.Fatalf("three working proxies were used in the order %v", order)
		}
		before := metric("snapshot_version")
		host.push()
		eventually(t, "a new snapshot", func() bool { return metric("snapshot_version") != before })
	}
	if got := metric("ejected_proxies"); !strings.HasSuffix(got, " 1") {
		t.Errorf("got %q, want one ban", got)
	}

	user := url.UserPassword("al-session-a\n\"b", "hunter2")
	id := get("http", p.clients, user)
	get("socks5", regexp.MustCompile(`socks=(\S+)`).FindStringSubmatch(p.stderr.String())[1], user)
	var log []byte
	eventually(t, "all requests are logged", func() bool {
		log, _ = os.ReadFile(file)
		return strings.Count(string(log), "\n") == 14
	})
	var session []string
	for line := range strings.Lines(string(log)) {
		var e accesslog.Entry
		if err := json.Unmarshal([]byte(line), &e); err != nil || strings.Contains(line, "hunter2") || e.BytesUp == 0 || e.BytesDown == 0 ||
			e.Status != 200 || e.Routing != "all" || e.Target != "shop.example:80" || !net.ParseIP(e.ClientIP).IsLoopback() {
			t.Errorf("logged %s: %v", line, err)
		}
		if e.Session == "a\n\"b" {
			session = append(session, fmt.Sprint(e.Protocol, " ", e.Method, " ", e.Proxy))
		}
	}
	if slices.Sort(session); !slices.Equal(session, []string{"http GET " + id, "socks5 CONNECT " + id}) {
		t.Errorf("the session of proxy %s was logged as %q", id, session)
	}
}
